//! Image archives: as an engine's export that a node converts, and as what another node sends.

use crate::Verdict;
use archive::tar::{self, Entry, Kind};
use archive::{ArchiveError, Digest, Export, Verifier};
use bytes::Bytes;
use serde_json::json;

const LAYERS: [&[u8]; 2] = [b"base", b"top"];
/// Pieces of this size end at other positions in each block of an archive.
const PIECE_BYTES: usize = 199;

pub(crate) fn run(input: &[u8]) -> Verdict {
    let whole = input.len().max(1);

    // A sender must not get past the verifier by its choice of pieces.
    let is_verified = verify(input, whole);
    assert_eq!(verify(input, PIECE_BYTES), is_verified);

    let converted = convert(input, whole).ok();
    assert_eq!(convert(input, PIECE_BYTES).ok(), converted);

    let mut survey = Export::survey();
    if survey
        .push(Bytes::copy_from_slice(input), &mut Vec::new())
        .is_ok()
    {
        drop(survey.layer_files(&layers()));
    }

    if is_verified || converted.is_some() {
        Verdict::Accepted
    } else {
        Verdict::Refused
    }
}

fn verify(archive: &[u8], piece_bytes: usize) -> bool {
    let mut verifier = Verifier::default();
    let mut pieces = archive.chunks(piece_bytes).map(Bytes::copy_from_slice);
    pieces.all(|it| verifier.check(&it).is_ok()) && verifier.is_complete()
}

fn convert(archive: &[u8], piece_bytes: usize) -> Result<Vec<u8>, ArchiveError> {
    let mut export = Export::new(layers(), 0);
    let mut output = Vec::new();
    for piece in archive.chunks(piece_bytes) {
        export.push(Bytes::copy_from_slice(piece), &mut output)?;
    }
    output.extend(export.finish()?);
    Ok(output.concat())
}

fn layers() -> Vec<Digest> {
    LAYERS.map(Digest::of).into()
}

/// Exports of Docker Engine before and since version 25, and what skep converts them to.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let directory = archive::old_directories(&layers()).remove(0);
    let old = export([format!("{directory}/layer.tar"), "top/layer.tar".to_owned()]);
    let new = export(LAYERS.map(blob_path));
    let converted = convert(&new, PIECE_BYTES).expect("the export is valid");
    vec![old, new, converted]
}

fn export(layer_paths: [String; 2]) -> Vec<u8> {
    let digests: Vec<String> = layers().iter().map(ToString::to_string).collect();
    let config = json!({"rootfs": {"diff_ids": digests}}).to_string();
    let config_path = blob_path(config.as_bytes());
    let manifest = json!([{"Config": config_path, "RepoTags": ["app:1"], "Layers": layer_paths}]);

    [
        file(&layer_paths[0], LAYERS[0]),
        file(&layer_paths[1], LAYERS[1]),
        file(&config_path, config.as_bytes()),
        file(&"long-name".repeat(12), b""),
        file("manifest.json", manifest.to_string().as_bytes()),
        tar::END.to_vec(),
    ]
    .concat()
}

fn blob_path(content: &[u8]) -> String {
    format!(
        "blobs/{}",
        Digest::of(content).to_string().replace(':', "/")
    )
}

fn file(path: &str, content: &[u8]) -> Vec<u8> {
    let bytes = content.len() as u64;
    let entry = Entry {
        path: path.as_bytes(),
        kind: Kind::File { bytes },
        mode: 0o644,
        modified: 0,
    };
    [
        tar::header(&entry),
        content.to_vec(),
        vec![0; tar::padding(bytes)],
    ]
    .concat()
}
