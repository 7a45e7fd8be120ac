//! Remembers where this node has put data from other nodes and from backups, so that
//! [`agent_core::foreign_data`] can keep mounts inside it.
//!
//! The records outlast `skep leave`, as the data does.

use super::mount_namespace::on_own_thread;
use super::path_records::PathRecords;
use agent_core::container::OperationFailure;
use agent_core::foreign_data::{Files, find_escape};
use std::io::ErrorKind::{InvalidInput, NotADirectory, NotFound};
use std::path::{Path, PathBuf};
use std::{fs, io};

const FOLDER: &str = "foreign-data";

#[derive(Debug, Clone)]
pub(crate) struct ForeignData {
    paths: PathRecords,
}

impl ForeignData {
    pub(crate) fn at(data_dir: &Path) -> ForeignData {
        ForeignData {
            paths: PathRecords::in_folder(data_dir.join(FOLDER)),
        }
    }

    /// Call this before the data gets to the path.
    pub(crate) fn remember(&self, path: &Path) -> io::Result<()> {
        self.paths.add(path)
    }

    /// Fails if one of these sources of mounts leads out of foreign data.
    pub(crate) async fn check_mounts(&self, sources: &[String]) -> Result<(), OperationFailure> {
        if sources.is_empty() || self.paths.is_unused() {
            return Ok(());
        }

        for source in sources {
            let files = self.clone();
            let path = PathBuf::from(source);
            let found = on_own_thread(move || find_escape(&files, &path));

            let detail = match found.await {
                Ok(None) => continue,
                Ok(Some(symlink)) => symlink.to_string(),
                Err(error) => format!("cannot see where {source} leads: {error}"),
            };
            return Err(OperationFailure::Refused { detail });
        }
        Ok(())
    }

    pub(crate) fn erase(&self) -> io::Result<()> {
        self.paths.erase()
    }
}

impl Files for ForeignData {
    type Error = io::Error;

    fn symlink_target(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        match fs::read_link(path) {
            Ok(target) => Ok(Some(target)),
            Err(error) if matches!(error.kind(), InvalidInput | NotFound | NotADirectory) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn is_foreign(&self, path: &Path) -> io::Result<bool> {
        self.paths.contains(path)
    }
}
