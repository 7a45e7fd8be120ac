//! A volume gets its place, and what was there is set aside.

use crate::support::mount::Mount;
use copier::{InstallError, Place};
use std::assert_matches;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Installs the volume `0` at `place` in the folder, after `create` has made its file in the copy.
fn install(folder: &Path, create: impl FnOnce(&Path)) -> Result<(), InstallError> {
    let promoted = folder.join("copy/promoted");
    fs::create_dir_all(promoted.join("0.file")).unwrap();
    create(&promoted.join("0.file/settings"));

    let place = Place {
        path: &folder.join("place"),
        aside: &folder.join("aside"),
    };
    copier::install(&promoted, "0", place)
}

#[test]
fn a_file_in_the_way_is_set_aside() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().canonicalize().unwrap();
    fs::write(folder.join("place"), "old").unwrap();

    install(&folder, |path| fs::write(path, "new").unwrap()).unwrap();

    assert_eq!(fs::read_to_string(folder.join("place")).unwrap(), "new");
    assert_eq!(fs::read_to_string(folder.join("aside")).unwrap(), "old");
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
fn a_disk_inside_a_folder_is_neither_set_aside_nor_emptied() {
    let temporary = tempfile::Builder::new()
        .prefix("my data")
        .tempdir()
        .unwrap();
    let folder = temporary.path().canonicalize().unwrap();
    let nas = Mount::in_memory("tmpfs", &folder.join("place/nas"));
    fs::write(nas.path.join("photo"), "precious").unwrap();

    let installed = install(&folder, |path| fs::write(path, "new").unwrap());
    let deleted = copier::delete(&folder.join("place"));

    for result in [installed, deleted] {
        assert_matches!(result, Err(InstallError::NestedMount(it)) if it == nas.path);
    }
    assert!(nas.path.join("photo").exists());
}
