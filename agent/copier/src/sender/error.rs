//! The errors of a sender.

use crate::format::FormatError;
use crate::format::connection::ConnectionError;
use crate::format::entry::DEPTH_MAX;
use crate::pause::PauseError;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("{0:?} cannot be the name of a volume (use distinct names without a slash)")]
    VolumeName(String),
    #[error("cannot read {path} (check that its disk is mounted and works)")]
    Source {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the path {0} contains a symlink (use the path to which it leads)")]
    SymlinkInPath(PathBuf),
    #[error("{0} is on a different file system than its volume (make it a volume of its own)")]
    NestedMount(PathBuf),
    #[error("{0} is more than {DEPTH_MAX} folders deep (move it up)")]
    TooDeep(PathBuf),
    #[error("the extended attributes of {0} are too large to be copied (remove some)")]
    EntryTooLarge(PathBuf),
    #[error("{0} has changed while its tasks did not run (stop other programs that write to it)")]
    OtherWriter(PathBuf),
    #[error("volume {0} is not the folder that was copied")]
    Replaced(String),
    #[error("volume {0} is older than its copy")]
    WentBack(String),
    #[error(transparent)]
    Pause(#[from] PauseError),
    #[error("cannot use a temporary file in {path} (free space there, or choose another folder)")]
    Scratch {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the kernel provides no random numbers (allow the system call getrandom)")]
    Random(#[source] io::Error),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error("the disk of the other node is full (free space there)")]
    ReplicaFull,
    #[error("the other node cannot store the copy: {}", .0.escape_debug())]
    ReplicaFailed(String),
    #[error("an earlier error has ended this connection (connect again)")]
    Ended,
}

impl SendError {
    /// Whether the sender is unusable after this error. The others leave it in step with the
    /// replica, so it can try again without comparing all blocks.
    pub fn ends_connection(&self) -> bool {
        match self {
            Self::Source { .. }
            | Self::SymlinkInPath(_)
            | Self::NestedMount(_)
            | Self::TooDeep(_)
            | Self::EntryTooLarge(_)
            | Self::OtherWriter(_)
            | Self::Replaced(_)
            | Self::WentBack(_)
            | Self::Pause(_) => false,
            Self::VolumeName(_)
            | Self::Scratch { .. }
            | Self::Random(_)
            | Self::Connection(_)
            | Self::ReplicaFull
            | Self::ReplicaFailed(_)
            | Self::Ended => true,
        }
    }
}

impl From<FormatError> for SendError {
    fn from(error: FormatError) -> Self {
        Self::Connection(error.into())
    }
}
