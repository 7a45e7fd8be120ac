//! overlayfs finds the original of a stub by its path. If a folder is renamed and gets its name
//! back, it may read other files meanwhile, and the stamps of the originals do not show that.
//!
//! inotify reports such a rename, but all programs of root share a few thousand watches. For the
//! other folders, the sign of a rename is a new ctime of both the folder and its parent.

use super::source;
use super::stamp;
use crate::xattrs::proc_path;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, Statx};
use rustix::io::Errno;
use rustix::time::Timespec;
use std::collections::BTreeSet;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

const WATCHES_MAX: usize = 1_024;

/// Notices if a folder of a volume leaves its path, even for a moment.
#[derive(Debug)]
pub struct FolderWatch {
    events: Option<OwnedFd>,
    /// The volume comes first, and each folder follows its parent.
    folders: Vec<Folder>,
}

#[derive(Debug)]
struct Folder {
    path: PathBuf,
    identity: (u32, u32, u64),
    ctime: Timespec,
    is_watched: bool,
}

impl FolderWatch {
    /// Takes the folders of a [`Survey`](crate::Survey). Returns `None` if one is gone already.
    pub fn start(folders: BTreeSet<PathBuf>) -> Option<FolderWatch> {
        FolderWatch::with_limit(folders, WATCHES_MAX)
    }

    fn with_limit(paths: BTreeSet<PathBuf>, watches_max: usize) -> Option<FolderWatch> {
        let mut paths = Vec::from_iter(paths);
        paths.sort_by_cached_key(|it| it.components().count());

        let events = inotify::init(CreateFlags::CLOEXEC).ok();
        let watch = |folder: &OwnedFd| {
            let path = proc_path(folder.as_fd());
            inotify::add_watch(events.as_ref()?, path, WatchFlags::MOVE_SELF).ok()
        };

        let mut folders = Vec::new();
        for path in paths {
            let (folder, status) = open(&path).ok()?;
            folders.push(Folder {
                path,
                identity: identity(&status),
                ctime: stamp::ctime(&status),
                is_watched: folders.len() < watches_max && watch(&folder).is_some(),
            });
        }
        Some(FolderWatch { events, folders })
    }

    /// Whether this is the folder that was the volume at the start.
    pub fn is_of(&self, volume: BorrowedFd<'_>) -> bool {
        let top = self.folders.first().map(|it| it.identity);
        source::status_of(volume).is_ok_and(|it| Some(identity(&it)) == top)
    }

    pub fn may_have_moved(&self) -> bool {
        let mut changed = BTreeSet::new();

        for folder in &self.folders {
            let Ok((_, status)) = open(&folder.path) else {
                return true;
            };
            if identity(&status) != folder.identity {
                return true;
            }
            if stamp::ctime(&status) == folder.ctime {
                continue;
            }

            let has_parent_changed = folder.path.parent().is_some_and(|it| changed.contains(it));
            if has_parent_changed && !folder.is_watched {
                return true;
            }
            changed.insert(folder.path.as_path());
        }

        let unread_bytes = self.events.as_ref().map(rustix::io::ioctl_fionread);
        unread_bytes.is_some_and(|it| it != Ok(0))
    }
}

fn open(path: &Path) -> Result<(OwnedFd, Statx), Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let folder = rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)?;
    let status = source::status_of(folder.as_fd())?;
    Ok((folder, status))
}

fn identity(status: &Statx) -> (u32, u32, u64) {
    (status.stx_dev_major, status.stx_dev_minor, status.stx_ino)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_rename_is_noticed_and_a_new_file_is_none() {
        for (watches_max, script, expected) in [
            (2, "mv a b && mv b a", true),
            (2, "touch new a/new", false),
            (0, "mv a b && mv b a", true),
            (0, "touch a/new", false),
            (0, "touch new", false),
        ] {
            let volume = tempfile::tempdir().unwrap();
            let top = volume.path().canonicalize().unwrap();
            std::fs::create_dir(top.join("a")).unwrap();
            let watch = FolderWatch::with_limit([top.join("a"), top].into(), watches_max).unwrap();

            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("sleep 0.03 && {script}")]);
            assert!(shell.current_dir(&volume).status().unwrap().success());
            assert_eq!(watch.may_have_moved(), expected, "{watches_max}: {script}");
        }
    }
}
