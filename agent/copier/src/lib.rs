//! Copies a group of volumes to another node while their tasks run.
//!
//! A *point* is the state that `kill -9` of all writers would leave in all volumes of the group. A
//! [`Sender`] copies changed blocks in rounds, and reads the last changes in a short [`Pause`]. A
//! [`Replica`] receives them, and always has one complete point, also after a power cut.
//!
//! All IO blocks, so a copier needs a thread or a process of its own. The stream between the two
//! sides must provide authentication, integrity and timeouts. Closing it cancels a copy.

mod export;
mod format;
mod install;
mod marker;
pub mod mount_table;
mod pause;
mod replica;
mod sender;
mod xattrs;

pub use export::{ExportError, Exported, FoundReplica, OpenSnapshot, export, list_replicas};
pub use format::FormatError;
pub use format::connection::ConnectionError;
pub use format::entry::Point;
pub use install::{
    InstallError, archive, archived, check_can_archive, copy_into, delete, install, is_occupied,
    mount_point, promote_files, staged,
};
pub use marker::{Examined, MarkedVolume};
pub use pause::cgroup::{CgroupFreezer, thaw_after_crash};
pub use pause::{Pause, PauseError};
pub use replica::Replica;
pub use replica::disk::DiskOperation;
pub use replica::error::ReplicaError;
pub use sender::error::SendError;
pub use sender::folder_watch::FolderWatch;
pub use sender::in_place::{InPlace, Survey, survey};
pub use sender::markers::Markers;
pub use sender::source::Volume;
pub use sender::{Options, Outcome, Progress, Report, Sender};
