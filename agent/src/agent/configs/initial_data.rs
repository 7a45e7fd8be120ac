//! Gives a writable relative path its first content, which a deployment has sent along.
//!
//! A path that exists is never changed: it is the application's data. One that is lost does not get
//! here, because the leader does not place its tasks.

use crate::engine::mount_namespace::prefer_host_namespace;
use common::file_tree::FileTree;
use runtime::files;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

/// The content is written here first, beside its path, so a power cut cannot leave a part of it.
const TEMPORARY_FOLDER: &str = ".skep-initial-data";

/// Tasks that share a path are created at the same time.
static WRITER: Mutex<()> = Mutex::new(());

pub(super) fn create_if_missing(tree: &FileTree, path: &Path) -> io::Result<()> {
    let _only_writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);

    prefer_host_namespace(|| {
        if files::if_exists(fs::symlink_metadata(path))?.is_some() {
            return Ok(());
        }

        let temporary = path.with_file_name(TEMPORARY_FOLDER);
        files::if_exists(fs::remove_dir_all(&temporary))?;
        fs::create_dir_all(&temporary)?;

        let content = temporary.join("content");
        runtime::file_tree::write(tree, &content)?;
        fs::rename(content, path)?;
        fs::remove_dir(temporary)?;
        files::sync_folder_of(path)
    })
}
