//! A snapshot shares files with other snapshots, and never changes with its replica.

use crate::support::snapshot::Snapshot;
use crate::support::{BLOCK, Group, Random};
use common::volume::VolumeName;
use copier::{Replica, Volume};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::thread;

fn filled_group() -> Group {
    let group = Group::with_markers();
    group.write("a/file", Random(1).bytes(3 * BLOCK + 100));
    group.write("b/photo", Random(2).bytes(BLOCK));
    group
}

fn count_shared_files(snapshot: &Path) -> usize {
    let objects = fs::read_dir(snapshot.join("objects")).unwrap();
    let links = objects.map(|it| it.unwrap().metadata().unwrap().nlink());
    links.filter(|it| *it > 1).count()
}

#[test]
fn a_snapshot_stays_as_it_is_while_the_replica_goes_on() {
    let changes: [fn(&Group); 7] = [
        |group| group.write_at("a/file", BLOCK, b"overwritten"),
        |group| group.write_at("a/file", BLOCK, &[0; BLOCK]),
        |group| group.write_at("a/file", 3 * BLOCK + 100, &Random(3).bytes(2 * BLOCK)),
        |group| group.open("a/file").set_len(9 * BLOCK as u64).unwrap(),
        |group| group.open("a/file").set_len(BLOCK as u64).unwrap(),
        |group| {
            let private = fs::Permissions::from_mode(0o600);
            fs::set_permissions(group.path("a/file"), private).unwrap();
        },
        |group| fs::remove_file(group.path("a/file")).unwrap(),
    ];

    let group = filled_group();
    let mut link = group.connect();
    link.sync(&group);

    let mut snapshots = Vec::new();
    for (position, change) in changes.into_iter().enumerate() {
        let folder = group.outside(&format!("snapshot-{position}"));
        Replica::keep_as(&group.replica, &folder, 0, || false).unwrap();
        snapshots.push((folder, group.snapshot()));

        change(&group);
        link.sync(&group);
    }
    link.close().unwrap();

    for (folder, expected) in snapshots {
        assert!(count_shared_files(&folder) > 0);
        Snapshot::of_replica(&folder).assert_equals(&expected);
    }
}

#[test]
fn a_replica_is_promoted_without_a_copy_and_shares_no_file_with_a_snapshot() {
    let group = filled_group();
    group.copy();
    let snapshot = group.outside("snapshot");
    Replica::keep_as(&group.replica, &snapshot, 0, || false).unwrap();
    assert_eq!(count_shared_files(&group.replica), 0);

    let promoted = Replica::promote(&group.replica).unwrap();

    assert_eq!(count_shared_files(&snapshot), 0);
    Snapshot::of(&promoted).assert_equals(&group.snapshot());
    Snapshot::of_replica(&snapshot).assert_equals(&group.snapshot());
}

#[test]
fn a_snapshot_that_pauses_for_syncs_has_the_data_of_the_last_one() {
    let group = filled_group();
    let mut link = group.connect();
    link.sync(&group);

    let snapshot = group.outside("snapshot");
    let mut pauses = 0;
    loop {
        Replica::keep_as(&group.replica, &snapshot, 0, || true).unwrap();
        if snapshot.exists() {
            break;
        }

        pauses += 1;
        assert!(pauses < 10, "files that keep changing hold up the snapshot");

        group.write_at("a/file", 0, &[pauses]);
        group.write_at("b/photo", 0, &[pauses]);
        link.sync(&group);
    }
    link.close().unwrap();

    assert!(pauses > 1);
    Snapshot::of_replica(&snapshot).assert_equals(&group.snapshot());
}

#[test]
fn unchanged_files_need_space_again_only_after_their_snapshots_are_gone() {
    let group = filled_group();
    group.copy();
    let needed_bytes = Replica::bytes_to_keep(&group.replica).unwrap();
    assert!(needed_bytes > 4 * BLOCK as u64);

    let snapshot = group.outside("snapshot");
    Replica::keep_as(&group.replica, &snapshot, 0, || false).unwrap();
    Replica::remove_unused_copies(&group.replica).unwrap();
    assert_eq!(Replica::bytes_to_keep(&group.replica).unwrap(), 0);

    fs::remove_dir_all(snapshot).unwrap();
    Replica::remove_unused_copies(&group.replica).unwrap();
    assert_eq!(
        Replica::bytes_to_keep(&group.replica).unwrap(),
        needed_bytes
    );
}

#[test]
fn a_snapshot_can_be_copied_while_others_begin_and_cease_to_share_its_files() {
    let group = filled_group();
    group.copy();
    let replica = Replica::open(&group.replica).unwrap();
    let checkout = replica.checkout().unwrap();
    let volumes = ["a", "b"].map(|name| Volume {
        name: name.to_owned(),
        path: checkout.join(name),
    });

    let copied = thread::scope(|scope| {
        let copying = scope.spawn(|| copier::copy_into(&group.outside("copy"), volumes.to_vec()));
        while !copying.is_finished() {
            fs::hard_link(checkout.join("a/file"), group.outside("shared")).unwrap();
            fs::remove_file(group.outside("shared")).unwrap();
        }
        copying.join().unwrap().unwrap()
    });

    Snapshot::of(&copied).assert_equals(&group.snapshot());
    assert_eq!(fs::metadata(copied.join("a/file")).unwrap().nlink(), 1);
}

#[test]
fn a_snapshot_that_is_being_deleted_is_no_longer_complete() {
    let group = filled_group();
    let names = ["a", "b"].map(VolumeName::new);
    Replica::open(&group.replica)
        .unwrap()
        .set_names(&names)
        .unwrap();
    group.copy();

    let snapshot = group.outside("snapshot");
    Replica::keep_as(&group.replica, &snapshot, 0, || false).unwrap();
    Replica::promote(&group.replica).unwrap();

    for folder in [&snapshot, &group.replica] {
        assert!(Replica::describe(folder).unwrap().is_some());
        Replica::remove_description(folder).unwrap();
        assert_eq!(Replica::describe(folder).unwrap(), None);
    }
}
