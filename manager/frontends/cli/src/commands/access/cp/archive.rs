//! Local files as tar archives. An archive from a task is not trusted.

use std::cell::Cell;
use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

/// The `tar` crate reads a header into memory, however long it is.
const HEADER_BYTES_MAX: u64 = 1 << 20;

/// Whether a path means the contents of a directory, instead of the directory itself.
fn means_contents(path: &str) -> bool {
    let last = path.trim_end_matches('/').rsplit('/').next();
    matches!(last, Some("" | "." | "..") | None)
}

/// An existing directory gets the source with its own name. Otherwise the copy is renamed.
pub(super) fn name_in_archive(
    source: &str,
    destination: &str,
    is_directory: bool,
) -> io::Result<PathBuf> {
    if is_directory && means_contents(source) {
        return Ok(PathBuf::new());
    }

    let named_after = if is_directory { source } else { destination };
    let name = Path::new(named_after).file_name();
    name.map(PathBuf::from)
        .ok_or_else(|| io::Error::other("the path has no file name"))
}

pub(super) fn pack(source: &Path, name: &Path, output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    // Docker Engine does not support GNU's sparse files in all versions.
    archive.sparse(false);

    if source.symlink_metadata()?.is_dir() {
        archive.append_dir_all(name, source)?;
    } else {
        archive.append_path_with_name(source, name)?;
    }
    archive.finish()
}

/// Unpacks the archive that a node has sent for the path `source` in a task.
pub(super) fn unpack(archive: impl Read, source: &str, destination: &Path) -> io::Result<()> {
    let name = match Path::new(source).file_name() {
        Some(name) if !means_contents(source) => Path::new(name),
        Some(_) | None => Path::new(""),
    };
    if destination.is_dir() {
        return unpack_entries(archive, name, destination);
    }

    // The destination appears only when the copy is complete.
    let parent = destination
        .parent()
        .filter(|it| *it != Path::new(""))
        .unwrap_or(Path::new("."));
    let temporary = tempfile::Builder::new()
        .prefix(".skep-cp-")
        .tempdir_in(parent);
    let temporary =
        temporary.map_err(|it| io::Error::other(format!("{}: {}", parent.display(), it.kind())))?;
    let unpacked = temporary.path().join("copy");
    fs::create_dir(&unpacked)?;
    unpack_entries(archive, name, &unpacked)?;

    let copy = unpacked.join(name);
    // The next copy to this destination would follow the link, to a place that the task has chosen.
    if let Ok(target) = copy.read_link() {
        return Err(io::Error::other(format!(
            "it is a symbolic link: copy {} instead",
            target.display()
        )));
    }
    fs::rename(copy, destination)
}

/// Accepts only `name` and what is in it.
fn unpack_entries(archive: impl Read, name: &Path, directory: &Path) -> io::Result<()> {
    let allowance = Cell::new(HEADER_BYTES_MAX);
    let mut archive = tar::Archive::new(Limited {
        reader: archive,
        allowance: &allowance,
    });

    for entry in archive.entries()? {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        let mode = entry.header().mode()?;

        let path = requested(&entry.path()?, name)?;
        if let Some(target) = entry.link_name()?
            && kind.is_hard_link()
        {
            requested(&target, name)?;
        }

        // Only headers are limited, and not the content of files.
        allowance.set(u64::MAX);
        entry.unpack_in(directory)?;
        allowance.set(HEADER_BYTES_MAX);

        // The files of a read-only directory could not be written.
        if kind.is_dir() && mode & 0o700 != 0o700 && path != Path::new("") {
            fs::set_permissions(
                directory.join(path),
                Permissions::from_mode(mode & 0o777 | 0o700),
            )?;
        }
    }
    Ok(())
}

/// Returns the path of an entry as a relative one. It fails unless that is `name` or inside it.
fn requested(path: &Path, name: &Path) -> io::Result<PathBuf> {
    let is_step = |it: &Component<'_>| !matches!(it, Component::CurDir | Component::RootDir);
    let relative: PathBuf = path.components().filter(is_step).collect();
    if !relative.starts_with(name) || relative.components().any(|it| it == Component::ParentDir) {
        return Err(io::Error::other(format!(
            "the node has sent another file: {}",
            path.display()
        )));
    }
    Ok(relative)
}

/// Fails if more bytes are read than the allowance has left.
struct Limited<'a, R> {
    reader: R,
    allowance: &'a Cell<u64>,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;

        let Some(left) = self.allowance.get().checked_sub(count as u64) else {
            return Err(io::Error::other("a header of the archive is too long"));
        };
        self.allowance.set(left);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_docker_cp() {
        for (source, destination, is_directory, expected) in [
            ("a/site", "/srv", true, "site"),
            ("a/site/", "/srv", true, "site"),
            ("a/site/.", "/srv", true, ""),
            (".", "/srv", true, ""),
            ("a/site", "/srv/new", false, "new"),
            ("a/site/.", "/srv/new/", false, "new"),
        ] {
            let name = name_in_archive(source, destination, is_directory).unwrap();
            assert_eq!(name, Path::new(expected), "{source} to {destination}");
        }
    }

    #[test]
    fn a_link_in_the_archive_does_not_lead_out_of_the_destination() {
        let [destination, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o644);
        header.set_entry_type(tar::EntryType::Symlink);
        archive
            .append_link(&mut header.clone(), "link", outside.path())
            .unwrap();
        header.set_entry_type(tar::EntryType::Regular);
        archive
            .append_data(&mut header, "link/file", io::empty())
            .unwrap();
        unpack(&archive.into_inner().unwrap()[..], "/", destination.path()).unwrap_err();
        assert!(
            destination.path().join("link").is_symlink() && !outside.path().join("file").exists()
        );
    }

    #[test]
    fn only_the_requested_file_is_written() {
        let destination = tempfile::tempdir().unwrap();
        let long = "a".repeat(2 << 20);
        for (sent, error) in [(".profile", "another file"), (long.as_str(), "too long")] {
            let mut archive = tar::Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            header.set_mode(0o644);
            archive.append_data(&mut header, sent, io::empty()).unwrap();
            let result = unpack(
                &archive.into_inner().unwrap()[..],
                "/log",
                destination.path(),
            );
            assert!(result.unwrap_err().to_string().contains(error));
        }
        assert_eq!(fs::read_dir(destination.path()).unwrap().count(), 0);
    }
}
