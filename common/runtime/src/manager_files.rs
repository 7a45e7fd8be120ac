//! The files that only a manager has in its data directory. `skep-agent` erases them too, because
//! it may have replaced `skep` on a manager.

use crate::files::{self, if_exists};
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug)]
pub struct ManagerFiles {
    data_dir: PathBuf,
}

impl ManagerFiles {
    pub fn at(data_dir: &Path) -> ManagerFiles {
        ManagerFiles {
            data_dir: data_dir.to_owned(),
        }
    }

    pub fn store_folder(&self) -> PathBuf {
        self.data_dir.join("store")
    }

    pub fn store_key(&self) -> PathBuf {
        self.data_dir.join("store.key")
    }

    /// The file that reserves disk space for the database.
    pub fn reserve(&self) -> PathBuf {
        self.data_dir.join("reserve")
    }

    pub fn backups(&self) -> PathBuf {
        self.data_dir.join("backups")
    }

    /// Erases the database and its key. Without the key, what remains on the disk is unreadable.
    pub fn erase_store(&self) -> io::Result<()> {
        if_exists(fs::remove_dir_all(self.store_folder()))?;
        files::erase(&self.store_key())
    }

    /// Erases the database, the reserve and the daily backups.
    pub fn erase(&self) -> io::Result<()> {
        self.erase_store()?;
        if_exists(fs::remove_file(self.reserve()))?;
        if_exists(fs::remove_dir_all(self.backups())).map(drop)
    }
}
