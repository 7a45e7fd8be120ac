//! A volume that is a single file gets its place.

use copier::{InstallError, Place};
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

    assert!(matches!(result, Err(InstallError::NoFile(_))), "{result:?}");
    assert!(folder.join("place").symlink_metadata().is_err());
}
