//! A replica with a full disk keeps its point, frees what it has received, and says why.

use crate::support::mount::Mount;
use crate::support::{Group, Random};
use copier::{ReplicaError, SendError};
use std::assert_matches;
use std::fs;

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_full_disk_keeps_the_previous_point() {
    type Case = (&'static str, fn(&Group));
    let cases: [Case; 4] = [
        ("a new file", |it| {
            it.write("a/new", Random(2).bytes(3 << 20))
        }),
        ("the redo log", |it| {
            it.write("a/dense", Random(2).bytes(1600 << 10))
        }),
        // This much fits into the redo log, but not a second time into the hole.
        ("a filled hole", |it| {
            it.write_at("a/sparse", 0, &Random(2).bytes(800 << 10))
        }),
        ("no inodes", |group| {
            for number in 0..64 {
                group.write(format!("a/{number}"), "");
            }
        }),
    ];

    for (case, fill) in cases {
        eprintln!("case: {case}");
        let mut group = Group::new();
        let mount = Mount::new_ext4(&group.outside("image"), 64);
        group.replica = mount.path.join("replica");
        group.write("a/dense", Random(1).bytes(1600 << 10));
        group.open("a/sparse").set_len(1 << 20).unwrap();
        let mut link = group.connect();
        link.sync(&group);
        let previous = group.snapshot();

        fill(&group);
        let result = link.try_sync();
        assert_matches!(result, Err(SendError::ReplicaFull));
        assert_matches!(link.close(), Err(ReplicaError::DiskFull(_)));

        let probe = mount.path.join("other data");
        fs::write(&probe, vec![1; 200 << 10]).unwrap();
        group.stored().assert_equals(&previous);

        for entry in fs::read_dir(group.path("a")).unwrap() {
            fs::remove_file(entry.unwrap().path()).unwrap();
        }
        group.write("a/small", "content");
        let mut link = group.connect();
        link.sync(&group);
        link.close().unwrap();
    }
}
