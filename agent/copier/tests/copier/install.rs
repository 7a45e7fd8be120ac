//! Volumes move between their places and a snapshot, and overwrite nothing.

use crate::support::mount::Mount;
use crate::support::{Group, Random};
use copier::{InstallError, Replica};
use std::assert_matches;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Installs the volume `0` at `place` in the folder, after `create` has made its file in the copy.
fn install(folder: &Path, create: impl FnOnce(&Path)) -> Result<(), InstallError> {
    let promoted = folder.join("copy/promoted");
    fs::create_dir_all(promoted.join("0.file")).unwrap();
    create(&promoted.join("0.file/settings"));

    copier::install(&promoted, "0", &folder.join("place"))
}

#[test]
fn a_file_in_the_way_is_not_replaced() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().canonicalize().unwrap();
    fs::write(folder.join("place"), "old").unwrap();

    install(&folder, |path| fs::write(path, "new").unwrap()).unwrap_err();

    assert_eq!(fs::read_to_string(folder.join("place")).unwrap(), "old");
}

#[test]
fn a_folder_and_a_file_return_from_their_snapshot() {
    let group = Group::new();
    group.write("a/folder/file", Random(1).bytes(1_000));
    fs::hard_link(group.path("a/folder/file"), group.path("a/link")).unwrap();
    group.write("settings", "content");
    let before = group.snapshot();

    let snapshot = group.outside("snapshot");
    let places = [("0", group.path("a")), ("1", group.path("settings"))];
    for (name, place) in &places {
        copier::archive(place, &snapshot, &snapshot, name).unwrap();
        assert!(!place.exists());
    }

    // The second time is as after a crash.
    for _ in 0..2 {
        let promoted = Replica::promote(&snapshot).unwrap();
        for (name, place) in &places {
            copier::install(&promoted, name, place).unwrap();
        }
        group.snapshot().assert_equals(&before);
    }
}

#[test]
fn a_snapshot_finds_its_volume_on_another_disk() {
    let group = Group::new();
    group.write("a/file", "content");
    let snapshot = group.outside("snapshot");
    let on_disk = group.outside("usb/snapshot");

    copier::archive(&group.path("a"), &snapshot, &on_disk, "0").unwrap();

    let opened = copier::OpenSnapshot::open(&snapshot).unwrap();
    let files = opened.volume("0").unwrap().unwrap().path;
    assert_eq!(fs::read_to_string(files.join("file")).unwrap(), "content");

    fs::rename(group.outside("usb"), group.outside("unmounted")).unwrap();
    assert!(opened.volume("0").unwrap().is_none());
}

#[test]
fn a_symlink_does_not_become_a_volume() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().canonicalize().unwrap();

    let result = install(&folder, |path| symlink("/", path).unwrap());

    assert_matches!(result, Err(InstallError::NoFile(_)));
    assert!(folder.join("place").symlink_metadata().is_err());
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_disk_inside_a_folder_is_neither_archived_nor_emptied() {
    let temporary = tempfile::Builder::new()
        .prefix("my data")
        .tempdir()
        .unwrap();
    let folder = temporary.path().canonicalize().unwrap();
    let nas = Mount::in_memory("tmpfs", &folder.join("place/nas"));
    fs::write(nas.path.join("photo"), "precious").unwrap();

    let archived = copier::check_can_archive(&folder.join("place"));
    let deleted = copier::delete(&folder.join("place"));

    for result in [archived, deleted] {
        assert_matches!(result, Err(InstallError::NestedMount(it)) if it == nas.path);
    }
    assert!(nas.path.join("photo").exists());
}
