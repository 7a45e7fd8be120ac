//! Describes everything in a folder that a copy must keep. It shares no code with the copier.

use rustix::fs::SeekFrom;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

const PAGE_BYTES: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Snapshot(BTreeMap<PathBuf, String>);

impl Snapshot {
    pub(crate) fn of(folder: &Path) -> Self {
        let mut snapshot = Self::default();
        snapshot.add(folder, Path::new(""), &mut BTreeMap::new());
        snapshot
    }

    pub(crate) fn of_replica(folder: &Path) -> Self {
        let replica = copier::Replica::open(folder).unwrap();
        Self::of(&replica.checkout().unwrap())
    }

    #[track_caller]
    pub(crate) fn assert_equals(&self, expected: &Self) {
        for path in self.0.keys().chain(expected.0.keys()) {
            assert_eq!(self.0.get(path), expected.0.get(path), "{path:?}");
        }
    }

    fn add(&mut self, root: &Path, folder: &Path, first_links: &mut BTreeMap<u64, PathBuf>) {
        let entries = fs::read_dir(root.join(folder)).unwrap();
        let mut names: Vec<_> = entries.map(|it| it.unwrap().file_name()).collect();
        names.sort();

        for name in names {
            let relative = folder.join(name);
            let path = root.join(&relative);
            let status = fs::symlink_metadata(&path).unwrap();
            if status.file_type().is_socket() {
                continue;
            }

            let content = if status.is_file() {
                let first_link = first_links.entry(status.ino()).or_insert(relative.clone());
                format!("{} bytes, {:x}, {first_link:?}", status.len(), hash(&path))
            } else if status.is_symlink() {
                format!("{:?}", fs::read_link(&path).unwrap())
            } else {
                format!("device {:x}", status.rdev())
            };
            let description = format!(
                "{:o} {}:{} at {}.{}, {content}, {:?}",
                status.mode(),
                status.uid(),
                status.gid(),
                status.mtime(),
                status.mtime_nsec(),
                xattrs(&path),
            );
            self.0.insert(relative.clone(), description);

            if status.is_dir() {
                self.add(root, &relative, first_links);
            }
        }
    }
}

/// Hashes the pages that are not zero, with their offsets.
fn hash(path: &Path) -> u64 {
    let file = File::open(path).unwrap();
    // Reading ahead would fill the cache with holes, which then count as data.
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::Random).unwrap();
    let mut hasher = DefaultHasher::new();

    let mut next = 0;
    while let Ok(data) = rustix::fs::seek(&file, SeekFrom::Data(next)) {
        let offset = data - data % PAGE_BYTES as u64;
        let mut page = [0; PAGE_BYTES];
        file.read_at(&mut page, offset).unwrap();

        if page != [0; PAGE_BYTES] {
            hasher.write_u64(offset);
            hasher.write(&page);
        }
        next = offset + PAGE_BYTES as u64;
    }
    hasher.finish()
}

fn xattrs(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut list = [0; PAGE_BYTES];
    let list_bytes = rustix::fs::llistxattr(path, &mut list).unwrap();
    let names = list[..list_bytes].split(|it| *it == 0);

    let mut xattrs = BTreeMap::new();
    for name in names.filter(|it| !it.is_empty()) {
        let mut value = [0; PAGE_BYTES];
        let value_bytes = rustix::fs::lgetxattr(path, name, &mut value).unwrap();
        let text = std::ffi::OsStr::from_bytes(name).display().to_string();
        xattrs.insert(text, value[..value_bytes].to_vec());
    }
    xattrs
}
