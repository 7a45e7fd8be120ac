//! Golden files: each version must be able to read the log of all earlier versions.

use super::*;
use crate::raft::types::Peer;
use common::container::ContainerSpec;
use openraft::Membership;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;

/// Rewrites the golden file if `UPDATE_GOLDEN` is set. Use this only for new files.
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, value: &T) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    let encoded = runtime::codec::encode(value).unwrap();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &encoded).unwrap();
    }
    let golden = std::fs::read(&path).unwrap();
    assert_eq!(encoded, golden, "the written format of {name} has changed");
    assert_eq!(
        runtime::codec::decode::<T>(&golden).unwrap(),
        *value,
        "{name} is read differently"
    );
}

#[test]
fn the_log_format_is_stable() {
    let peers: BTreeMap<RaftId, Peer> = [(1, "10.0.0.1:7373"), (2, "[fd00::2]:7373")]
        .map(|(node, address)| {
            (
                RaftId::from(node),
                Peer {
                    address: address.parse().unwrap(),
                },
            )
        })
        .into();
    let membership = Membership::new(vec![[RaftId::from(1)].into()], peers).unwrap();
    let entries: [Entry; 3] = [
        Entry {
            log_id: log_id(1, 0),
            payload: EntryPayload::Membership(membership),
        },
        Entry {
            log_id: log_id(2, 1),
            payload: EntryPayload::Blank,
        },
        entry(2, 2, 20),
    ];
    check("log-entries-1.bin", &entries);
    check(
        "vote-1.bin",
        &Vote::new_committed(7, RaftId::from(u64::MAX)),
    );
    let bounds = Bounds {
        purged: Some(log_id(1, 0)),
        committed: None,
        durable_end: 3,
    };
    check("log-bounds-1.bin", &bounds);
}

#[test]
fn entrypoint_and_args_are_stored_unchanged() {
    let cases = [
        None,
        Some(Vec::new()),
        Some(vec!["sh".to_owned(), String::new()]),
    ];
    for entrypoint in cases {
        let args = entrypoint.clone();
        let image = "redis:7".parse().unwrap();
        let spec = ContainerSpec {
            entrypoint,
            args,
            ..ContainerSpec::of_image(image)
        };
        let encoded = runtime::codec::encode(&spec).unwrap();
        assert_eq!(
            runtime::codec::decode::<ContainerSpec>(&encoded).unwrap(),
            spec
        );
    }
}
