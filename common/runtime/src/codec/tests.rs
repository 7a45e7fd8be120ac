//! Tests of the storage format, with golden files.

use super::*;
use serde::Deserialize;
use std::assert_matches;
use std::os::unix::fs::PermissionsExt as _;

/// The same value in an early version, and in a later version with one more field.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Early {
    name: String,
    count: u32,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Later {
    name: String,
    count: u32,
    #[serde(default)]
    note: Option<String>,
}

const KEY: [u8; 32] = *b"0123456789abcdef0123456789abcdef";
const NONCE: [u8; NONCE_LEN] = *b"golden-nonce";
const CONTEXT: SealContext<'_> = SealContext {
    tree: "raft-log",
    key: &[0, 0, 7],
};
const GOLDEN_CLEAR: &[u8] = include_bytes!("../../tests/golden/clear-1.bin");
const GOLDEN_SEALED: &[u8] = include_bytes!("../../tests/golden/sealed-1.bin");

fn example() -> Early {
    Early {
        name: "consumer".into(),
        count: 2,
    }
}

fn sealed_example() -> Vec<u8> {
    let payload = rmp_serde::to_vec_named(&example()).unwrap();
    SealKey::from_bytes(&KEY)
        .seal(CONTEXT, NONCE, payload)
        .unwrap()
}

#[test]
fn the_format_matches_the_golden_files() {
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
        std::fs::write(folder.join("clear-1.bin"), encode(&example()).unwrap()).unwrap();
        std::fs::write(folder.join("sealed-1.bin"), sealed_example()).unwrap();
        return;
    }
    assert_eq!(encode(&example()).unwrap(), GOLDEN_CLEAR);
    assert_eq!(sealed_example(), GOLDEN_SEALED);
    assert_eq!(decode::<Early>(GOLDEN_CLEAR).unwrap(), example());
    let key = SealKey::from_bytes(&KEY);
    assert_eq!(
        key.decode::<Early>(CONTEXT, GOLDEN_SEALED).unwrap(),
        example()
    );
}

#[test]
fn later_versions_can_add_fields() {
    let later: Later = decode(GOLDEN_CLEAR).unwrap();
    assert_eq!(
        later,
        Later {
            name: "consumer".into(),
            count: 2,
            note: None
        }
    );
}

#[test]
fn wrong_bytes_are_reported() {
    let change = |at: usize, to: u8| {
        let mut bytes = GOLDEN_SEALED.to_vec();
        bytes[at] = to;
        bytes
    };
    let last = GOLDEN_SEALED.len() - 1;
    let cases: [(&str, Vec<u8>, &str); 9] = [
        ("nothing", vec![], "damaged (too short)"),
        ("one byte", vec![1], "damaged (too short)"),
        (
            "a later version",
            change(0, 2),
            "written by a newer skep (format 2",
        ),
        ("no version", change(0, 0), "damaged (no format version"),
        ("clear", GOLDEN_CLEAR.to_vec(), "damaged (clear text"),
        (
            "another encryption",
            change(1, 9),
            "damaged (unknown encryption 9)",
        ),
        (
            "cut in the nonce",
            GOLDEN_SEALED[..5].to_vec(),
            "damaged (truncated)",
        ),
        (
            "cut in the text",
            GOLDEN_SEALED[..last].to_vec(),
            "encrypted with another key",
        ),
        (
            "a flipped bit",
            change(last, GOLDEN_SEALED[last] ^ 1),
            "encrypted with another key",
        ),
    ];
    let key = SealKey::from_bytes(&KEY);
    for (name, bytes, expected) in cases {
        let error = key
            .decode::<Early>(CONTEXT, &bytes)
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{name}: {error}");
    }
    let unknown = key.decode::<u64>(CONTEXT, GOLDEN_SEALED);
    assert_matches!(unknown, Err(CodecError::Unknown { .. }));
    let trailing = [GOLDEN_CLEAR, &[0]].concat();
    assert_matches!(
        decode::<Early>(GOLDEN_SEALED),
        Err(CodecError::Damaged { .. })
    );
    for bytes in [&trailing, &GOLDEN_CLEAR[..9]] {
        assert_matches!(decode::<Early>(bytes), Err(CodecError::Unknown { .. }));
    }
}

#[test]
fn a_value_can_be_decrypted_only_with_its_key_and_context() {
    let key = SealKey::from_bytes(&KEY);
    let sealed = key.encode(CONTEXT, &example()).unwrap();
    assert_ne!(
        sealed,
        key.encode(CONTEXT, &example()).unwrap(),
        "a nonce was used twice"
    );
    assert_eq!(key.decode::<Early>(CONTEXT, &sealed).unwrap(), example());
    let other_key = SealKey::from_bytes(&[7; 32]);
    let wrong = [
        (&other_key, CONTEXT),
        (
            &key,
            SealContext {
                key: &[0, 0, 8],
                ..CONTEXT
            },
        ),
        (
            &key,
            SealContext {
                tree: "raft-state",
                ..CONTEXT
            },
        ),
    ];
    for (key, context) in wrong {
        let result = key.decode::<Early>(context, &sealed);
        assert_matches!(result, Err(CodecError::WrongKey));
    }
}

#[test]
fn the_key_file_is_created_once_and_only_for_its_owner() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.key");
    let first = SealKey::load_or_create(&path, &KeyFiles::default()).unwrap();
    let again = SealKey::load_or_create(&path, &KeyFiles::default()).unwrap();
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    let sealed = first.encode(CONTEXT, &example()).unwrap();
    assert_eq!(again.decode::<Early>(CONTEXT, &sealed).unwrap(), example());

    std::fs::write(&path, b"short").unwrap();
    let short = SealKey::load_or_create(&path, &KeyFiles::default());
    assert_matches!(short, Err(CodecError::KeyLength { found_bytes: 5, .. }));
    let nowhere = SealKey::load_or_create(
        &folder.path().join("missing/store.key"),
        &KeyFiles::default(),
    );
    assert_matches!(nowhere, Err(CodecError::KeyFile { .. }));
}

#[test]
fn large_values_can_be_compressed() {
    let key = SealKey::from_bytes(&KEY);
    let value = "task ".repeat(COMPRESSED_BYTES_MIN);
    let sealed = key.encode_compressed(CONTEXT, &value).unwrap();
    assert!(sealed.len() < value.len() / 10);
    assert_eq!(key.decode::<String>(CONTEXT, &sealed).unwrap(), value);
}

/// Fields of later versions are skipped by recursion, which must not overflow the stack.
#[test]
fn deeply_nested_data_is_refused() {
    #[derive(Serialize)]
    struct Nested(Vec<Nested>);

    #[derive(Serialize)]
    struct WithUnknownField {
        name: &'static str,
        count: u32,
        unknown: Nested,
    }

    for (depth, is_accepted) in [(30, true), (100, false)] {
        let unknown = (0..depth).fold(Nested(Vec::new()), |inner, _| Nested(vec![inner]));
        let bytes = encode(&WithUnknownField {
            name: "consumer",
            count: 2,
            unknown,
        })
        .unwrap();
        assert_eq!(
            decode::<Early>(&bytes).is_ok(),
            is_accepted,
            "{depth} levels"
        );
    }
}
