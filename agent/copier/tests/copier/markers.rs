//! A replica follows only volumes that descend from what it has.

use crate::support::mount::Mount;
use crate::support::{Group, wait_for_tick};
use common::volume::lineage::{Branch, Lineage, Relation};
use copier::{Replica, SendError};
use std::assert_matches;
use std::fs;

fn copy(group: &Group, content: &str) {
    group.write("a/file", content);
    group.copy();
}

fn lineage_of(group: &Group, volume: &str) -> Lineage {
    group.marked(volume).lineage().unwrap().unwrap()
}

#[test]
fn a_replaced_volume_is_refused() {
    let cases: [fn(&Group); 2] = [
        |group| group.write("b/file", "a new database"),
        |group| fs::create_dir(group.path("b")).unwrap(),
    ];

    for replace in cases {
        let group = Group::with_markers();
        group.write("b/file", "content");
        let mut link = group.connect();
        link.sync(&group);
        let previous = group.snapshot();

        fs::rename(group.path("b"), group.outside("away")).unwrap();
        replace(&group);

        assert_matches!(link.try_sync(), Err(SendError::Replaced(it)) if it == "b");
        let last_sync = link.sender.sync_stopped(0, |_| {});
        assert_matches!(last_sync, Err(SendError::Replaced(_)));
        link.close().unwrap();

        assert_matches!(group.refusal(), SendError::Replaced(_));
        group.stored().assert_equals(&previous);
    }
}

#[test]
fn a_replica_follows_the_deletion_of_all_files() {
    let group = Group::with_markers();
    copy(&group, "content");

    fs::remove_file(group.path("a/file")).unwrap();
    group.copy();
}

#[test]
fn a_source_from_an_old_image_is_refused() {
    let mut group = Group::with_markers();
    let marker = group.marked("a").marker;
    copy(&group, "old");
    let in_image = fs::read(&marker).unwrap();

    copy(&group, "new");
    let newest = group.snapshot();

    group.write("a/file", "old");
    fs::write(&marker, in_image).unwrap();
    assert_matches!(group.refusal(), SendError::WentBack(it) if it == "a");

    // The agent that has started from the image counts more commits with another replica.
    let mut other = group.outside("other");
    std::mem::swap(&mut group.replica, &mut other);
    group.options.markers.run += 1;
    for content in ["first", "second", "third"] {
        copy(&group, content);
    }
    group.replica = other;
    assert_matches!(group.refusal(), SendError::WentBack(_));

    // The image may be older than the first copy.
    fs::remove_file(&marker).unwrap();
    assert_matches!(group.refusal(), SendError::WentBack(_));

    group.stored().assert_equals(&newest);
}

#[test]
fn a_replica_follows_its_volume_to_another_node() {
    let mut group = Group::with_markers();
    let behind = group.replica.clone();
    copy(&group, "first");
    group.replica = group.outside("new-primary");
    copy(&group, "second");
    let installed = lineage_of(&group, "a");

    fs::rename(group.path("a"), group.outside("former-primary")).unwrap();
    let promoted = Replica::promote(&group.replica).unwrap();
    copier::install(&promoted, "a", &group.path("a")).unwrap();
    group.replica = behind;
    assert_matches!(group.refusal(), SendError::Replaced(_));

    group.marked("a").mark_installed(installed, 1, 0).unwrap();
    copy(&group, "third");
}

#[test]
fn the_marker_is_not_written_through_a_symlink() {
    let group = Group::with_markers();
    let victim = group.outside("victim");
    fs::create_dir(&victim).unwrap();
    fs::write(victim.join("a"), "untouched").unwrap();
    std::os::unix::fs::symlink(&victim, group.outside("markers")).unwrap();

    copy(&group, "content");
    assert_eq!(fs::read(victim.join("a")).unwrap(), b"untouched");
}

#[test]
fn a_source_that_never_had_a_marker_is_still_copied() {
    let mut group = Group::with_markers();
    // Not even root can create a folder there.
    group.options.markers.files[0] = "/proc/markers/a".into();

    copy(&group, "first");
    copy(&group, "second");
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_source_whose_marker_has_become_read_only_is_still_copied() {
    let mut group = Group::with_markers();
    let disk = Mount::in_memory("tmpfs", &group.outside("markers"));
    copy(&group, "first");
    let counted = lineage_of(&group, "a");

    remount(&disk, "ro");
    copy(&group, "second");
    group.options.markers.run += 1;
    copy(&group, "third");
    assert_eq!(lineage_of(&group, "a"), counted);

    remount(&disk, "rw");
    copy(&group, "fourth");
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn an_old_image_does_not_overwrite_what_came_from_a_read_only_disk() {
    let mut group = Group::with_markers();
    let disk = Mount::in_memory("tmpfs", &group.outside("markers"));
    copy(&group, "in the image");

    remount(&disk, "ro");
    copy(&group, "newer");
    let newest = group.snapshot();

    remount(&disk, "rw");
    group.write("a/file", "in the image");
    group.options.markers.run += 1;

    assert_matches!(group.refusal(), SendError::WentBack(_));
    group.stored().assert_equals(&newest);
}

fn remount(disk: &Mount, access: &str) {
    let mut mount = std::process::Command::new("mount");
    mount.arg(format!("-oremount,{access}")).arg(&disk.path);
    assert!(mount.status().unwrap().success());
}

#[test]
fn the_largest_marker_fits_its_sector() {
    let group = Group::with_markers();
    let branch = Branch {
        id: u32::MAX,
        count: u32::MAX,
    };
    let lineage = Lineage {
        epoch: u64::MAX,
        forgotten: u32::MAX,
        branches: vec![branch; 100],
        uncounted_in: None,
    };

    let volume = group.marked("a");
    volume.mark_installed(lineage, u64::MAX, u64::MAX).unwrap();

    assert_eq!(fs::metadata(&volume.marker).unwrap().len(), 512);
    assert_eq!(lineage_of(&group, "a").epoch, u64::MAX);
}

#[test]
fn files_are_an_ancestor_only_if_they_have_not_changed_since_the_last_sync() {
    type Case = (fn(&Group), Relation);
    let cases: [Case; 5] = [
        (|_| {}, Relation::Ancestor),
        (
            |it| it.write_at("a/folder/file", 0, b"C"),
            Relation::Diverged,
        ),
        (|it| it.write("a/folder/new", ""), Relation::Diverged),
        (
            |it| fs::remove_file(it.path("a/link")).unwrap(),
            Relation::Diverged,
        ),
        (
            |it| fs::rename(it.path("a/folder"), it.path("a/other")).unwrap(),
            Relation::Diverged,
        ),
    ];

    for (position, (change, expected)) in cases.into_iter().enumerate() {
        let group = Group::with_markers();
        group.write("a/folder/file", "content");
        fs::hard_link(group.path("a/folder/file"), group.path("a/link")).unwrap();
        std::os::unix::fs::symlink("nowhere", group.path("a/symlink")).unwrap();
        fs::remove_dir(group.path("b")).unwrap();
        group.write("b", "a single file");

        let mut link = group.connect();
        link.sender.sync_stopped(0, |_| {}).unwrap();
        link.close().unwrap();

        wait_for_tick();
        change(&group);

        for (volume, expected) in [("a", expected), ("b", Relation::Ancestor)] {
            let examined = group.marked(volume).examine().unwrap();
            let relation = examined.lineage.relation_to(&lineage_of(&group, volume));
            assert_eq!(relation, expected, "{volume} in case {position}");
        }
    }
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn an_unmount_and_a_nested_mount_are_refused() {
    let group = Group::with_markers();
    group.write("a/file", "under the mount");
    let mount = Mount::in_memory("tmpfs", &group.path("a"));
    group.write("a/file", "content");
    let mut link = group.connect();
    link.sync(&group);
    let previous = group.snapshot();

    let nested = Mount::in_memory("tmpfs", &group.path("b/nested"));
    assert_matches!(link.try_sync(), Err(SendError::NestedMount(it)) if it == nested.path);
    drop(nested);

    drop(mount);
    assert_matches!(link.try_sync(), Err(SendError::Replaced(_)));
    link.close().unwrap();
    group.stored().assert_equals(&previous);
}
