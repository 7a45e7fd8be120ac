//! Reads a [`FileTree`] from the disk of a client, and writes it on a node.

use common::config::Blob;
use common::file_tree::{Entry, EntryContent, FileTree, Unsendable};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink,
};
use std::path::{Component, Path};

/// Excludes the setuid, setgid and sticky bits.
const PERMISSIONS: u32 = 0o777;

/// Reads a file or a folder. As in a bind mount, only the root is followed if it is a symlink.
pub fn read(root: &Path, bytes_max: usize) -> Result<FileTree, Unsendable> {
    let metadata = match fs::metadata(root) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(Unsendable::Missing),
        Err(error) => return Err(unreadable(root, &error)),
    };

    let mut reader = Reader {
        tree: FileTree::default(),
        bytes_left: bytes_max,
    };
    reader.add(root, String::new(), &metadata)?;
    Ok(reader.tree)
}

/// Creates `root`, which must not exist, and syncs everything in it.
pub fn write(tree: &FileTree, root: &Path) -> io::Result<()> {
    check_paths(tree)?;
    let path_of = |entry: &Entry| match entry.path.as_str() {
        "" => root.to_owned(),
        inside => root.join(inside),
    };

    for entry in &tree.entries {
        create(&path_of(entry), &entry.content)?;
    }

    // The content comes first, because the permissions of a folder may forbid the access to it.
    for entry in tree.entries.iter().rev() {
        let path = path_of(entry);
        lchown(&path, Some(entry.uid), Some(entry.gid))?;
        if let EntryContent::Symlink { .. } = entry.content {
            continue;
        }

        let file = File::open(&path)?;
        file.set_permissions(Permissions::from_mode(entry.mode & PERMISSIONS))?;
        file.sync_all()?;
    }
    Ok(())
}

struct Reader {
    tree: FileTree,
    bytes_left: usize,
}

impl Reader {
    /// Adds what is at `on_disk` as `path`, with its content.
    fn add(&mut self, on_disk: &Path, path: String, metadata: &Metadata) -> Result<(), Unsendable> {
        let entry = Entry {
            content: self.content(on_disk, metadata)?,
            path: path.clone(),
            uid: metadata.uid(),
            gid: metadata.gid(),
            mode: metadata.mode() & PERMISSIONS,
        };
        let bytes_left = self.bytes_left.checked_sub(entry.size_bytes());
        self.bytes_left = bytes_left.ok_or(Unsendable::TooLarge)?;
        self.tree.entries.push(entry);

        if !metadata.is_dir() {
            return Ok(());
        }
        let children = fs::read_dir(on_disk).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut children = children.map_err(|it| unreadable(on_disk, &it))?;
        children.sort_by_key(fs::DirEntry::file_name);

        for child in children {
            let on_disk = child.path();
            let metadata = child.metadata().map_err(|it| unreadable(&on_disk, &it))?;
            let inside = Path::new(&path).join(child.file_name());
            self.add(&on_disk, text(&inside, &on_disk)?, &metadata)?;
        }
        Ok(())
    }

    fn content(&self, on_disk: &Path, metadata: &Metadata) -> Result<EntryContent, Unsendable> {
        let failed = |error| unreadable(on_disk, &error);

        if metadata.is_dir() {
            return Ok(EntryContent::Folder);
        }
        if metadata.is_symlink() {
            let target = fs::read_link(on_disk).map_err(failed)?;
            let target = text(&target, on_disk)?;
            return Ok(EntryContent::Symlink { target });
        }
        if !metadata.is_file() {
            return Err(special_file(on_disk));
        }

        // A file that is cut off here still exceeds the limit, together with its entry.
        let mut bytes = Vec::new();
        let file = File::open(on_disk).map_err(failed)?;
        let mut limited = file.take(self.bytes_left as u64);
        limited.read_to_end(&mut bytes).map_err(failed)?;
        Ok(EntryContent::File(Blob::from(bytes)))
    }
}

fn text(path: &Path, on_disk: &Path) -> Result<String, Unsendable> {
    let text = path.to_str().ok_or_else(|| special_file(on_disk))?;
    Ok(text.to_owned())
}

fn special_file(path: &Path) -> Unsendable {
    let path = path.display().to_string();
    Unsendable::SpecialFile { path }
}

fn unreadable(path: &Path, error: &io::Error) -> Unsendable {
    let reason = format!("{}: {error}", path.display());
    Unsendable::Unreadable { reason }
}

/// Fails unless each entry is in a folder of the tree. So none is outside, or behind a symlink.
fn check_paths(tree: &FileTree) -> io::Result<()> {
    let mut folders = BTreeSet::new();

    for (index, entry) in tree.entries.iter().enumerate() {
        let path = Path::new(&entry.path);
        let is_valid = if index == 0 {
            entry.path.is_empty() && !matches!(entry.content, EntryContent::Symlink { .. })
        } else {
            let has_name = matches!(path.components().next_back(), Some(Component::Normal(_)));
            has_name && path.parent().is_some_and(|it| folders.contains(it))
        };
        if !is_valid {
            let text = format!("`{}` is not inside the folder", entry.path);
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }

        if entry.content == EntryContent::Folder {
            folders.insert(path);
        }
    }
    Ok(())
}

/// No other user can read the new entry before its owner and mode are set.
fn create(path: &Path, content: &EntryContent) -> io::Result<()> {
    match content {
        EntryContent::Folder => DirBuilder::new().mode(0o700).create(path),
        EntryContent::Symlink { target } => symlink(target, path),
        EntryContent::File(blob) => {
            let mut file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?;
            file.write_all(blob.bytes())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    const ENOUGH: usize = 1 << 20;

    #[test]
    fn a_written_tree_equals_the_one_that_was_read() {
        let folder = tempfile::tempdir().unwrap();
        let site = folder.path().join("site");
        fs::create_dir_all(site.join("empty")).unwrap();
        fs::write(site.join("run me"), "#!/bin/sh").unwrap();
        fs::set_permissions(site.join("run me"), Permissions::from_mode(0o750)).unwrap();
        symlink("/etc/passwd", site.join("link")).unwrap();

        for (name, entries) in [("site", 4), ("site/run me", 1)] {
            let tree = read(&folder.path().join(name), ENOUGH).unwrap();
            assert_eq!(tree.entries.len(), entries);

            let copy = folder.path().join(format!("copy-{entries}"));
            write(&tree, &copy).unwrap();
            assert_eq!(read(&copy, ENOUGH).unwrap(), tree);
        }
    }

    #[test]
    fn says_why_a_path_cannot_be_sent() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::write(path("large"), vec![0; ENOUGH]).unwrap();
        let _listener = UnixListener::bind(path("socket")).unwrap();

        assert_eq!(read(&path("none"), ENOUGH), Err(Unsendable::Missing));
        assert_eq!(read(&path("large"), ENOUGH), Err(Unsendable::TooLarge));
        assert_eq!(
            read(folder.path(), 2 * ENOUGH),
            Err(special_file(&path("socket")))
        );
    }

    #[test]
    fn nothing_is_written_outside_the_root() {
        let entry = |path: &str, content| Entry {
            path: path.to_owned(),
            uid: 0,
            gid: 0,
            mode: 0o755,
            content,
        };
        let target = "..".to_owned();

        for path in ["..", "../x", "/x", "link/x", "link/..", ""] {
            let folder = tempfile::tempdir().unwrap();
            let entries = vec![
                entry("", EntryContent::Folder),
                entry(
                    "link",
                    EntryContent::Symlink {
                        target: target.clone(),
                    },
                ),
                entry(path, EntryContent::Folder),
            ];

            let error = write(&FileTree { entries }, &folder.path().join("root")).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData, "{path}");
        }
    }
}
