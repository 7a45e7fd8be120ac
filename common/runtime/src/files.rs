//! Atomic writes of small files: after a power cut, either the old or the new content is there.
//!
//! Only the owner can read the files. Other async tasks continue to run during a write.

use crate::threads::run_blocking;
use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Creates or replaces a file. Its directory must exist.
pub fn write_atomic(path: &Path, bytes: &[u8]) -> io::Result<()> {
    run_blocking(|| {
        let temporary_path = temporary(path);
        // A file left by a power cut can have other permissions. Never write a key into it.
        remove(&temporary_path)?;

        // On a full disk, a partial file would keep the remaining space.
        write_new(&temporary_path, bytes).inspect_err(|_| drop(remove(&temporary_path)))?;

        std::fs::rename(&temporary_path, path)?;
        sync_folder_of(path)
    })
}

/// Like [`write_atomic`], but also overwrites the previous content, which would otherwise stay
/// readable in the free space of the disk.
pub fn write_and_shred(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let previous = if_exists(OpenOptions::new().write(true).open(path))?;
    write_atomic(path, bytes)?;

    let Some(mut previous) = previous else {
        return Ok(());
    };
    run_blocking(|| {
        let metadata = previous.metadata()?;
        // A hard link is a user's copy.
        if metadata.nlink() == 0 {
            io::copy(&mut io::repeat(0).take(metadata.len()), &mut previous)?;
        }
        previous.sync_all()
    })
}

/// Checks that a file of this length can be written, and leaves nothing behind.
pub fn check_writable(path: &Path, length: usize) -> io::Result<()> {
    run_blocking(|| {
        let temporary_path = temporary(path);
        remove(&temporary_path)?;
        let written = write_new(&temporary_path, &vec![0; length]);
        remove(&temporary_path)?;
        written
    })
}

fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Deletes a file. It does not need to exist.
pub fn erase(path: &Path) -> io::Result<()> {
    run_blocking(|| {
        remove(&temporary(path))?;
        remove(path)?;
        if_exists(sync_folder_of(path)).map(drop)
    })
}

/// Returns the paths of everything in a folder, and nothing if the folder does not exist.
pub fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = if_exists(std::fs::read_dir(folder))?.into_iter().flatten();
    entries.map(|it| Ok(it?.path())).collect()
}

/// Removes a directory unless it has files or is a mount point: a user may have chosen such a one.
pub fn remove_if_empty(directory: &Path) -> io::Result<()> {
    use ErrorKind::{DirectoryNotEmpty, NotADirectory, NotFound, ResourceBusy};

    match std::fs::remove_dir(directory) {
        Ok(()) => Ok(()),
        Err(error) => match error.kind() {
            DirectoryNotEmpty | NotADirectory | NotFound | ResourceBusy => Ok(()),
            _ => Err(error),
        },
    }
}

fn temporary(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".new");
    PathBuf::from(name)
}

fn remove(path: &Path) -> io::Result<()> {
    if_exists(std::fs::remove_file(path)).map(drop)
}

/// Returns `None` if the operation failed because its file does not exist.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Makes a new or renamed entry of a directory durable.
pub fn sync_folder_of(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|it| !it.is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn the_previous_content_is_shredded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        write_and_shred(&path, b"old").unwrap();
        let previous = File::open(&path).unwrap();
        write_and_shred(&path, b"new").unwrap();
        assert_eq!(io::read_to_string(previous).unwrap(), "\0\0\0");
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn files_are_replaced_and_erased_after_a_power_cut() {
        let folder = tempfile::tempdir().expect("temporary directory");
        let path = folder.path().join("key.pem");
        let left = folder.path().join("key.pem.new");
        std::fs::write(&left, "half of").expect("the directory is writable");
        write_atomic(&path, b"one").expect("a first write");
        write_atomic(&path, b"two").expect("a second write");
        assert_eq!(std::fs::read(&path).expect("the file exists"), b"two");
        let mode = std::fs::metadata(&path)
            .expect("the file exists")
            .permissions()
            .mode();
        assert_eq!((mode & 0o777, left.exists()), (0o600, false));
        check_writable(&path, 10).expect("the disk has space");
        assert_eq!(std::fs::read(&path).expect("the file exists"), b"two");
        assert!(!left.exists());
        std::fs::write(&left, "half of").expect("the directory is writable");
        erase(&path).expect("an existing file");
        erase(&path).expect("a missing file");
        assert!(!path.exists() && !left.exists());
    }
}
