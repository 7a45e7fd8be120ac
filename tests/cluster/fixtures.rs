//! The files that each release has written, and that all later versions must read.
//!
//! They are in `tests/golden/VERSION`, and come from a real cluster. They contain no key: each one
//! is replaced by zeros, also the key of the store.

use manager::store::{SledDisk, Store, WriterThread};
use rmpv::Value;
use runtime::codec::SealKey;
use runtime::manager_files::ManagerFiles;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// What stands in for each key and passphrase.
pub const ZEROS: [u8; 32] = [0; 32];
/// The content of the secret, and of the file in the standby.
pub const GREETING: &str = "hello";

/// Returns the folder for the version that is being built.
pub fn this_release() -> PathBuf {
    golden().join(env!("CARGO_PKG_VERSION"))
}

pub fn all_releases() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(golden()).expect("the folder exists");
    let paths = entries.map(|it| it.expect("the folder is readable").path());

    let releases: Vec<PathBuf> = paths.filter(|it| it.is_dir()).collect();
    assert!(!releases.is_empty(), "there are no fixtures");
    releases
}

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../golden")
}

pub fn read(release: &Path, name: &str) -> Vec<u8> {
    let path = release.join(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the state in the backup as plain maps and lists, with the fields of its own version.
pub fn saved_state(release: &Path) -> Value {
    let state = runtime::backup_file::unpack(&read(release, "plain.backup"), None);
    runtime::codec::decode(&state.expect("it is a backup")).expect("it has a state")
}

/// Opens or creates a store whose key is [`ZEROS`].
pub fn open_store(data_dir: &Path) -> (Store, WriterThread) {
    let disk = SledDisk::open(&ManagerFiles::at(data_dir).store_folder()).expect("it opens");
    Store::with_disk(Arc::new(disk), SealKey::from_bytes(&ZEROS)).expect("its thread starts")
}

/// Runs `tar` on a whole folder, with `--create` or `--extract`.
pub fn tar(operation: &str, archive: &Path, folder: &Path) {
    let mut tar = Command::new("tar");
    tar.args([operation, "--gzip", "--file"]).arg(archive);
    tar.arg("--directory").arg(folder).arg(".");

    assert!(tar.status().expect("tar starts").success());
}
