//! Converts exports of several formats, in pieces of several sizes.

use archive::{ArchiveError, Digest, Export, Verifier, common_layers};
use bytes::Bytes;
use serde_json::json;
use std::assert_matches;

const LAYERS: [&str; 4] = ["base", "shared", "base", "top"];

fn layer(content: &str) -> Vec<u8> {
    content.repeat(400).into_bytes()
}

fn digests() -> Vec<Digest> {
    LAYERS.iter().map(|it| Digest::of(&layer(it))).collect()
}

fn hex(digest: &Digest) -> String {
    digest.to_string().split_off("sha256:".len())
}

fn config() -> Vec<u8> {
    let layers: Vec<String> = digests().iter().map(ToString::to_string).collect();
    json!({"os": "linux", "rootfs": {"type": "layers", "diff_ids": layers}})
        .to_string()
        .into()
}

/// Writes an archive with the `tar` command's format: `None` is a link.
fn tar(files: &[(String, Option<Vec<u8>>)]) -> Bytes {
    let mut archive = Vec::new();
    for (path, content) in files {
        let size = content.as_ref().map_or(0, Vec::len);
        let mut header = [0_u8; 512];
        header[..path.len()].copy_from_slice(path.as_bytes());
        header[124..136].copy_from_slice(format!("{size:011o} ").as_bytes());
        header[156] = if content.is_some() { b'0' } else { b'2' };
        archive.extend(header);
        archive.extend(content.iter().flatten());
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    archive.extend([0; 1024]);
    archive.into()
}

/// The names that Docker Engine 20.10 gives to the layers of this image.
fn old_format() -> Bytes {
    let names = archive::old_directories(&digests());
    let [base, shared, again] = &names[..] else {
        panic!("three names: {names:?}")
    };
    let top = "7b2f386e42f29bfdd894a1f0fa3e7df3ec62b0116f53ba02a71cc0d575d9d173".to_owned();
    let at = |name: &String| format!("{name}/layer.tar");
    let config_path = format!("{}.json", hex(&Digest::of(&config())));
    let manifest = json!([{
        "Config": config_path,
        "RepoTags": ["app:1"],
        "Layers": [at(base), at(shared), at(again), at(&top)],
    }]);
    tar(&[
        (format!("{again}/VERSION"), Some(b"1.0".to_vec())),
        (at(again), None),
        (at(&top), Some(layer("top"))),
        (config_path, Some(config())),
        (at(shared), Some(layer("shared"))),
        (at(base), Some(layer("base"))),
        (
            "manifest.json".to_owned(),
            Some(manifest.to_string().into()),
        ),
    ])
}

fn new_format() -> Bytes {
    let path = |it: &Digest| format!("blobs/sha256/{}", hex(it));
    let layers: Vec<String> = digests().iter().map(path).collect();
    let manifest = json!([{"Config": path(&Digest::of(&config())), "Layers": layers}]);
    let mut blobs: Vec<_> = ["base", "shared", "top"].map(layer).into();
    blobs.push(config());
    let mut files: Vec<_> = blobs
        .into_iter()
        .map(|it| (path(&Digest::of(&it)), Some(it)))
        .collect();
    files.push((
        "manifest.json".to_owned(),
        Some(manifest.to_string().into()),
    ));
    tar(&files)
}

fn convert(input: &Bytes, skipped: usize, piece: usize) -> Result<Vec<u8>, ArchiveError> {
    let mut export = Export::new(digests(), skipped);
    let mut output = Vec::new();
    for start in (0..input.len()).step_by(piece) {
        export.push(
            input.slice(start..input.len().min(start + piece)),
            &mut output,
        )?;
    }
    output.extend(export.finish()?);
    Ok(output.concat())
}

fn files(archive: &[u8]) -> Vec<(String, usize)> {
    let mut at = 0;
    let mut files = Vec::new();
    while archive[at] != 0 {
        let text = |from, to| String::from_utf8_lossy(&archive[at + from..at + to]).into_owned();
        let size = usize::from_str_radix(&text(124, 135), 8).expect("a size");
        files.push((text(0, 100).trim_end_matches('\0').to_owned(), size));
        at += 512 + size.next_multiple_of(512);
    }
    files
}

#[test]
fn all_formats_become_the_same_files() {
    for (input, skipped, sent) in [
        (old_format(), 0, vec!["top", "shared", "base"]),
        (old_format(), 1, vec!["top", "shared", "base"]),
        (old_format(), 3, vec!["top"]),
        (old_format(), 4, vec![]),
        (new_format(), 0, vec!["base", "shared", "top"]),
        (new_format(), 3, vec!["top"]),
    ] {
        let output = convert(&input, skipped, 1 << 16).unwrap();
        for piece in [1, 511, 512, 700] {
            assert_eq!(convert(&input, skipped, piece), Ok(output.clone()));
        }
        let files = files(&output);
        let layers = sent.iter().map(|it| {
            let content = layer(it);
            (
                format!("blobs/sha256/{}", hex(&Digest::of(&content))),
                content.len(),
            )
        });
        assert_eq!(files[..sent.len()], layers.collect::<Vec<_>>());
        let others: Vec<&str> = files[sent.len() + 2..]
            .iter()
            .map(|it| it.0.as_str())
            .collect();
        assert_eq!(others, ["index.json", "oci-layout", "manifest.json"]);
        verify(&output, 700).unwrap();
    }
}

fn verify(archive: &[u8], piece: usize) -> Result<usize, ArchiveError> {
    let mut verifier = Verifier::default();
    for piece in archive.chunks(piece) {
        verifier.check(&Bytes::copy_from_slice(piece))?;
    }
    assert!(verifier.is_complete());
    Ok(verifier.files)
}

#[test]
fn damage_is_found_before_a_file_is_complete() {
    let output = convert(&new_format(), 0, 1 << 16).unwrap();
    let mut damaged = output.clone();
    damaged[512 + 100] ^= 1;
    assert_matches!(verify(&damaged, 512), Err(ArchiveError::WrongDigest { .. }));
    let end_of_layer = 512 + layer("base").len();
    let mut verifier = Verifier::default();
    let all_but_last = Bytes::copy_from_slice(&damaged[..end_of_layer - 1]);
    assert_eq!(verifier.check(&all_but_last), Ok(()));
    let last = Bytes::copy_from_slice(&damaged[end_of_layer - 1..end_of_layer]);
    assert!(verifier.check(&last).is_err());
}

#[test]
fn an_archive_cannot_name_images() {
    let image = r#"[{"Config": "blobs/sha256/00", "Layers": [], "RepoTags": null}]"#;
    let index = r#"{"schemaVersion": 2, "manifests": [{"digest": "sha256:00", "size": 1}]}"#;
    let tags = r#""RepoTags": ["app:1"]"#;
    let no_tags = r#""RepoTags": null"#;
    let annotations = r#""size": 1, "annotations": {"io.containerd.image.name": "app:1"}"#;
    for (path, content, is_allowed) in [
        ("manifest.json", image.to_owned(), true),
        ("manifest.json", image.replace(no_tags, tags), false),
        (
            "manifest.json",
            image.replace(no_tags, &tags.to_lowercase()),
            false,
        ),
        ("index.json", index.to_owned(), true),
        (
            "index.json",
            index.replace(r#""size": 1"#, annotations),
            false,
        ),
        ("repositories", "{}".to_owned(), false),
    ] {
        let archive = tar(&[(path.to_owned(), Some(content.clone().into_bytes()))]);
        assert_eq!(
            Verifier::default().check(&archive).is_ok(),
            is_allowed,
            "{path}: {content}"
        );
    }
}

#[test]
fn incomplete_exports_are_refused() {
    let input = new_format();
    assert!(convert(&input.slice(..input.len() / 2), 0, 512).is_err());
    let other = vec![Digest::of(b"another layer")];
    let mut export = Export::new(other, 0);
    let mut output = Vec::new();
    export.push(input, &mut output).unwrap();
    assert_eq!(export.finish().unwrap_err(), ArchiveError::Incomplete);
}

#[test]
fn a_survey_finds_the_layer_files() {
    let mut survey = Export::survey();
    let mut output = Vec::new();
    survey.push(new_format(), &mut output).unwrap();
    assert!(output.is_empty());
    assert_eq!(survey.layer_files(&digests()), Ok(digests()));
    assert_eq!(survey.layer_files(&[]), Err(ArchiveError::Incomplete));
}

#[test]
fn only_a_common_beginning_of_layers_counts() {
    let [a, b, c, d] = &digests()[..] else {
        panic!()
    };
    let image = [a.clone(), b.clone(), d.clone()];
    let stored = [
        vec![b.clone(), a.clone(), d.clone()],
        vec![a.clone(), b.clone(), c.clone()],
    ];
    assert_eq!(common_layers(&image, stored.iter().map(Vec::as_slice)), 2);
    assert_eq!(common_layers(&image, []), 0);
}
