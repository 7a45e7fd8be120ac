//! Tests of the snapshot store. `log_store/tests/crash.rs` tests it with random crashes.

use super::*;
use crate::raft::RaftId;
use crate::raft::types::{LeaderId, Peer};
use crate::store::{Disk as _, FakeDisk, Fault, Loss, WriterThread};
use runtime::codec::SealKey;

fn open(disk: &FakeDisk) -> (SnapshotStore, WriterThread) {
    let key = SealKey::from_bytes(&[3; 32]);
    let (store, thread) = Store::with_disk(Arc::new(disk.clone()), key).unwrap();
    (SnapshotStore::open(store).unwrap(), thread)
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(LogId::new(
            LeaderId {
                term: 1,
                node_id: RaftId::from(1),
            },
            index,
        )),
        ..SnapshotMeta::default()
    }
}

fn pieces(disk: &FakeDisk) -> usize {
    disk.scan(Tree::RaftSnapshot, &KeyRange::all(), usize::MAX)
        .unwrap()
        .len()
}

fn data(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|it| it.to_le_bytes()[0]).collect()
}

/// Random data, which compression does not make smaller.
fn noise(bytes: usize) -> Vec<u8> {
    let mut random = common::IdGen::from_seed(1);
    let words = std::iter::repeat_with(|| random.below(u64::MAX));
    // Like every encoded value, it does not begin with the mark of compressed data.
    let all = [1].into_iter().chain(words.flat_map(u64::to_le_bytes));
    all.take(bytes).collect()
}

#[tokio::test]
async fn a_large_snapshot_is_compressed() {
    let disk = FakeDisk::new();
    let (snapshots, thread) = open(&disk);
    snapshots
        .save(meta(1), &data(100 * PIECE_BYTES_MAX))
        .await
        .unwrap();
    assert_eq!(
        snapshots.load().unwrap(),
        Some((meta(1), data(100 * PIECE_BYTES_MAX)))
    );
    thread.stop().await.unwrap();
    assert_eq!(pieces(&disk), 2);
}

#[tokio::test]
async fn a_snapshot_of_any_size_replaces_the_previous_one() {
    let disk = FakeDisk::new();
    let (snapshots, thread) = open(&disk);
    assert_eq!(snapshots.load().unwrap(), None);
    let one = PIECE_BYTES_MAX;
    let sizes = [0, 1, one - 1, one, one + 1, 500 * one, 2 * one];
    for (index, bytes) in (1..).zip(sizes) {
        snapshots.save(meta(index), &noise(bytes)).await.unwrap();
        assert_eq!(
            snapshots.load().unwrap(),
            Some((meta(index), noise(bytes))),
            "{bytes}"
        );
    }
    thread.stop().await.unwrap();
    assert_eq!(pieces(&disk), 3);
    let (snapshots, thread) = open(&disk.crashed(0, Loss::Tail));
    assert_eq!(snapshots.load().unwrap(), Some((meta(7), noise(2 * one))));
    thread.stop().await.unwrap();
}

#[tokio::test]
async fn an_older_snapshot_does_not_replace_a_newer_one() {
    let disk = FakeDisk::new();
    let (snapshots, thread) = open(&disk);
    for (saved, expected) in [(5, 5), (4, 5), (5, 5), (6, 6)] {
        snapshots.save(meta(saved), &data(10)).await.unwrap();
        assert_eq!(snapshots.load().unwrap(), Some((meta(expected), data(10))));
    }
    thread.stop().await.unwrap();
}

#[tokio::test]
async fn an_incomplete_snapshot_is_ignored_and_deleted() {
    let disk = FakeDisk::new();
    let (snapshots, thread) = open(&disk);
    snapshots.save(meta(1), &data(10)).await.unwrap();
    // The power fails after the first group of pieces is synced.
    disk.fail_after(3, Fault::PowerCut);
    snapshots.save(meta(2), &noise(1 << 20)).await.unwrap_err();
    assert!(pieces(&disk) > 100);
    thread.stop().await.unwrap();
    for (seed, loss) in (0..20).flat_map(|seed| [(seed, Loss::Tail), (seed, Loss::Any)]) {
        let found = disk.crashed(seed, loss);
        let (snapshots, thread) = open(&found);
        assert_eq!(snapshots.load().unwrap(), Some((meta(1), data(10))));
        assert_eq!(pieces(&found), 2);
        thread.stop().await.unwrap();
    }
}

#[tokio::test]
async fn damage_is_reported_with_its_cause() {
    let disk = FakeDisk::new();
    let (snapshots, thread) = open(&disk);
    snapshots.save(meta(1), &data(10_000)).await.unwrap();
    thread.stop().await.unwrap();
    let tree = Tree::RaftSnapshot;
    let key = piece_key(1, 2);
    let moved = disk.get(tree, &piece_key(1, 1)).unwrap().unwrap();
    let cases = [
        (
            Write::Delete {
                tree,
                key: key.clone(),
            },
            "lacks 1 of its 4 pieces",
        ),
        (
            Write::Put {
                tree,
                key: key.clone(),
                value: moved,
            },
            "encrypted with another key",
        ),
        (
            Write::Put {
                tree,
                key,
                value: vec![2, 1],
            },
            "written by a newer skep",
        ),
    ];
    for (damage, expected) in cases {
        let damaged = disk.crashed(0, Loss::Tail);
        damaged.write(&[damage]).unwrap();
        let (snapshots, thread) = open(&damaged);
        let text = snapshots.load().unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
        thread.stop().await.unwrap();
    }
}

#[test]
fn the_snapshot_format_is_stable() {
    let peer = Peer {
        address: "10.0.0.1:7373".parse().unwrap(),
    };
    let peers = std::collections::BTreeMap::from([(RaftId::from(1), peer)]);
    let membership = openraft::Membership::new(vec![[RaftId::from(1)].into()], peers).unwrap();
    let last_membership = openraft::StoredMembership::new(meta(3).last_log_id, membership);
    let pointer = Pointer {
        generation: 2,
        last_log_id: meta(9).last_log_id,
        meta_pieces: 1,
        data_pieces: 7,
        ..Pointer::default()
    };
    let stored = (
        pointer,
        SnapshotMeta {
            last_membership,
            ..meta(9)
        },
    );
    let encoded = codec::encode(&stored).unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/snapshot-1.bin");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &encoded).unwrap();
    }
    let golden = std::fs::read(path).unwrap();
    assert_eq!(
        encoded, golden,
        "the written format of snapshots has changed"
    );
    let read: (Pointer, SnapshotMeta) = codec::decode(&golden).unwrap();
    assert_eq!(read, stored, "old snapshots are read differently");
}
