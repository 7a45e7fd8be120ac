//! A checkout equals the volumes in everything but access times and sockets.

use crate::support::mount::Mount;
use crate::support::snapshot::Snapshot;
use crate::support::{BLOCK, Group, Random};
use copier::{Replica, ReplicaError, SendError};
use rustix::fs::{CWD, FallocateFlags, FileType, Mode, XattrFlags};
use std::assert_matches;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::time::{Duration, UNIX_EPOCH};

type Step = (&'static str, fn(&Group));

#[test]
fn each_kind_of_change_arrives() {
    run_steps(&[
        ("files at the edges of blocks", |group| {
            for size in [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 9 * BLOCK + 5] {
                group.write(format!("a/sizes/{size}"), Random(1).bytes(size));
            }
            group.write("a/file", Random(2).bytes(3 * BLOCK));
            group.write("b/folder/deep/file", "content");
        }),
        ("odd names", |group| {
            for name in [&b"\xff\xfe"[..], b"new\nline", b"...", b" ", &[b'x'; 255]] {
                fs::write(group.path("a").join(OsStr::from_bytes(name)), name).unwrap();
            }
        }),
        ("symlinks, a FIFO and a socket", |group| {
            symlink("/nowhere", group.path("a/dangling")).unwrap();
            symlink("../b/folder", group.path("a/relative")).unwrap();
            make_node(group, "a/fifo", FileType::Fifo, 0);
            make_node(group, "a/socket", FileType::Socket, 0);
        }),
        ("a hard link", |group| {
            fs::hard_link(group.path("a/file"), group.path("a/sizes/link")).unwrap();
        }),
        ("the same size with the mtime restored", |group| {
            let file = group.open("a/file");
            let modified = file.metadata().unwrap().modified().unwrap();
            file.write_all_at(b"changed", BLOCK as u64).unwrap();
            file.set_modified(modified).unwrap();
        }),
        ("a hard link becomes a file of its own", |group| {
            fs::remove_file(group.path("a/sizes/link")).unwrap();
            fs::copy(group.path("a/file"), group.path("a/sizes/link")).unwrap();
        }),
        ("a time before 1970", |group| {
            let time = UNIX_EPOCH - Duration::new(1000, 123);
            group.open("a/file").set_modified(time).unwrap();
        }),
        ("modes", |group| {
            set_mode(group, "a/file", 0o4751);
            set_mode(group, "b/folder", 0o2770);
            set_mode(group, "b", 0o1777);
        }),
        ("attributes and ACLs", |group| {
            set_xattr(group, "a/file", "user.binary", &[0, 255, 0]);
            set_xattr(group, "a/file", "user.empty", &[]);
            set_xattr(group, "a/file", "system.posix_acl_access", &acl());
            set_xattr(group, "b/folder", "system.posix_acl_default", &acl());
            set_xattr(group, "b", "user.top", b"of a volume");
        }),
        ("a removed attribute", |group| {
            rustix::fs::removexattr(group.path("a/file"), "user.binary").unwrap();
        }),
        ("a file becomes a folder", |group| {
            fs::remove_file(group.path("a/file")).unwrap();
            group.write("a/file/inside", "content");
        }),
        ("a folder becomes a file", |group| {
            fs::remove_dir_all(group.path("a/sizes")).unwrap();
            group.write("a/sizes", "content");
        }),
        ("a listing of several blocks", |group| {
            for number in 0..200 {
                group.write(format!("b/many/{number:0200}"), "");
            }
        }),
        ("a listing shrinks", |group| {
            for number in 0..190 {
                fs::remove_file(group.path(format!("b/many/{number:0200}"))).unwrap();
            }
        }),
    ]);
}

#[test]
#[ignore = "needs root for owners and devices: run deploy/test"]
fn owners_devices_and_capabilities_arrive() {
    run_steps(&[
        ("owners without a name", |group| {
            group.write("a/folder/program", "content");
            symlink("folder/program", group.path("a/link")).unwrap();
            for (id, path) in (70_000..).zip(["a", "a/folder", "a/folder/program", "a/link"]) {
                lchown(group.path(path), Some(id), Some(id + 100)).unwrap();
            }
        }),
        ("setuid and capabilities, which chown removes", |group| {
            let bind_service = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes);
            set_mode(group, "a/folder/program", 0o6555);
            set_xattr(
                group,
                "a/folder/program",
                "security.capability",
                bind_service.as_flattened(),
            );
        }),
        ("devices, and an attribute of a symlink", |group| {
            make_node(
                group,
                "b/null",
                FileType::CharacterDevice,
                rustix::fs::makedev(1, 3),
            );
            make_node(
                group,
                "b/disk",
                FileType::BlockDevice,
                rustix::fs::makedev(259, 70_000),
            );
            set_xattr(group, "a/link", "trusted.note", b"content");
        }),
        ("no permissions at all", |group| {
            set_mode(group, "a/folder", 0)
        }),
    ]);
}

#[test]
fn a_sparse_file_beyond_4_gib_stays_sparse() {
    let group = Group::new();
    let file = group.open("a/sparse");
    for offset in [0, (4 << 30) - 2, 5 << 30] {
        file.write_all_at(b"island", offset).unwrap();
    }
    file.set_len(6 << 30).unwrap();
    let mut link = group.connect();
    link.sync(&group);

    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&file, punch, 5 << 30, 1 << 20).unwrap();
    file.write_all_at(b"in a hole", 9 << 29).unwrap();
    link.sync(&group);
    link.close().unwrap();

    file.set_len((4 << 30) + 1).unwrap();
    let mut link = group.connect();
    link.sync(&group);
    link.close().unwrap();

    let volumes = Replica::promote(&group.replica).unwrap();
    let stored_bytes = volumes.join("a/sparse").metadata().unwrap().blocks() * 512;
    assert!(stored_bytes < 1 << 20, "{stored_bytes}");
}

#[test]
fn a_promoted_replica_is_plain_folders_and_receives_nothing() {
    let group = Group::new();
    group.write("a/file", "content");
    make_node(&group, "a/socket", FileType::Socket, 0);
    let too_early = Replica::promote(&group.replica);
    assert_matches!(too_early, Err(ReplicaError::NoPoint(_)));

    let mut link = group.connect();
    link.sync(&group);
    let while_receiving = Replica::promote(&group.replica);
    assert_matches!(while_receiving, Err(ReplicaError::InUse(_)));
    link.close().unwrap();

    let volumes = Replica::promote(&group.replica).unwrap();
    Snapshot::of(&volumes).assert_equals(&group.snapshot());
    assert_eq!(volumes.join("a/file").metadata().unwrap().nlink(), 1);
    assert!(!volumes.join("a/socket").exists());

    let reopened = Replica::open(&group.replica);
    assert_matches!(reopened, Err(ReplicaError::Promoted(_)));
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_file_system_without_attributes_refuses_the_point_instead_of_the_failover() {
    let mut group = Group::new();
    let mount = Mount::in_memory("ramfs", &group.outside("ramfs"));
    group.replica = mount.path.join("replica");
    group.write("a/file", "content");
    set_xattr(&group, "a/file", "user.note", b"content");

    let mut link = group.connect();
    assert_matches!(link.try_sync(), Err(SendError::ReplicaFailed(_)));
    assert_matches!(link.close(), Err(ReplicaError::Unsupported { .. }));
}

/// Each step meets files that are clean, so the sender must notice it by their stamps.
fn run_steps(steps: &[Step]) {
    let group = Group::new();
    let mut link = group.connect();

    for (name, change) in steps {
        eprintln!("step: {name}");
        change(&group);
        link.sync(&group);
        link.sync_until_idle();
    }

    link.close().unwrap();
    let volumes = Replica::promote(&group.replica).unwrap();
    Snapshot::of(&volumes).assert_equals(&group.snapshot());
}

fn set_mode(group: &Group, path: &str, mode: u32) {
    fs::set_permissions(group.path(path), Permissions::from_mode(mode)).unwrap();
}

fn set_xattr(group: &Group, path: &str, name: &str, value: &[u8]) {
    rustix::fs::lsetxattr(group.path(path), name, value, XattrFlags::empty()).unwrap();
}

fn make_node(group: &Group, path: &str, file_type: FileType, device: u64) {
    rustix::fs::mknodat(CWD, group.path(path), file_type, Mode::RWXU, device).unwrap();
}

/// Returns `user::rwx, user:1234:r, group::r, mask::rw, other::-` in the kernel's format.
fn acl() -> Vec<u8> {
    let mut bytes = 2_u32.to_le_bytes().to_vec();
    for [tag, permissions] in [[0x01_u16, 7], [0x02, 4], [0x04, 4], [0x10, 6], [0x20, 0]] {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(permissions.to_le_bytes());
        bytes.extend(1234_u32.to_le_bytes());
    }
    bytes
}
