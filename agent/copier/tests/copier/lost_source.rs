//! A source that has lost its data does not erase the replica.

use crate::support::Group;
use crate::support::mount::Mount;
use copier::SendError;
use std::fs;

#[test]
fn a_lost_volume_is_refused() {
    type Case = (fn(&mut Group), fn(&SendError) -> bool);
    let cases: [Case; 3] = [
        (
            |group| fs::remove_file(group.path("b/folder/file")).unwrap(),
            |error| matches!(error, SendError::Emptied(it) if it == "b"),
        ),
        (
            |group| {
                fs::rename(group.path("b"), group.outside("away")).unwrap();
                group.write("b/folder/file", "a new database");
            },
            |error| matches!(error, SendError::Replaced(it) if it == "b"),
        ),
        (
            |group| {
                group.options.volumes.pop();
                fs::remove_dir_all(group.path("b")).unwrap();
            },
            |error| matches!(error, SendError::Omitted(it) if it == "b"),
        ),
    ];

    for (lose, is_expected) in cases {
        let mut group = Group::new();
        group.write("a/file", "content");
        group.write("b/folder/file", "content");
        let mut link = group.connect();
        link.sync(&group);
        link.close().unwrap();
        let previous = group.snapshot();

        lose(&mut group);
        let mut link = group.connect();
        assert!(is_expected(&link.try_sync().unwrap_err()));
        assert!(is_expected(
            &link.sender.sync_stopped(0, |_| {}).unwrap_err()
        ));
        link.close().unwrap();
        group.stored().assert_equals(&previous);
    }
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn an_unmount_and_a_nested_mount_are_refused() {
    let group = Group::new();
    group.write("a/file", "under the mount");
    let mount = Mount::in_memory("tmpfs", &group.path("a"));
    group.write("a/file", "content");
    let mut link = group.connect();
    link.sync(&group);
    let previous = group.snapshot();

    let nested = Mount::in_memory("tmpfs", &group.path("b/nested"));
    assert!(matches!(link.try_sync(), Err(SendError::NestedMount(it)) if it == nested.path));
    drop(nested);

    drop(mount);
    assert!(matches!(link.try_sync(), Err(SendError::Replaced(_))));
    link.close().unwrap();
    group.stored().assert_equals(&previous);
}
