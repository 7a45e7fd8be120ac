//! The errors of a replica.

use crate::format::FormatError;
use crate::format::connection::ConnectionError;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error("the disk of {0} has no space or no inodes left (delete other data there)")]
    DiskFull(PathBuf),
    #[error("cannot use {path} (check its disk)")]
    Disk {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("another copier uses {0} (wait until it has ended)")]
    InUse(PathBuf),
    #[error("the copy in {0} has become a volume (use another folder for a new copy)")]
    Promoted(PathBuf),
    #[error("the copy in {0} has never been completed (copy the volumes again)")]
    NoPoint(PathBuf),
    #[error("{path} cannot be read as a part of a copy (delete the copy, and make a new one)")]
    Damaged {
        path: PathBuf,
        #[source]
        source: FormatError,
    },
    #[error(
        "cannot give {name:?} its type, owner, mode or attributes (run as root, on a file system like that of the volume)"
    )]
    Unsupported {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("the files and folders of the point are invalid")]
    Invalid(#[from] FormatError),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
}

impl ReplicaError {
    pub(super) fn disk(path: &Path, error: impl Into<io::Error>) -> Self {
        let source = error.into();
        let path = path.to_owned();

        if is_disk_full(&source) {
            return Self::DiskFull(path);
        }
        Self::Disk { path, source }
    }

    pub(super) fn damaged(path: &Path, source: FormatError) -> Self {
        let path = path.to_owned();
        Self::Damaged { path, source }
    }
}

pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}
