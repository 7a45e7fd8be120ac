//! Containers, operations on them and their results, as exchanged between the core and the runtime.

use crate::health::Health;
use common::TaskId;
use common::container::ImageShare;
use common::image::ImageRef;
use common::image::platform::Platform;
use common::task::assignment::Assignment;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The engine's container ID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerId(pub String);

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A container of a skep task in the engine's list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedContainer {
    pub task: TaskId,
    pub id: ContainerId,
    pub phase: Phase,
}

/// The state of a container in the engine's list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    Created,
    /// Created; an earlier agent requested the start and did not receive the result.
    Starting,
    Running(Health),
    Exited(Exit),
    /// Killed by the watchdog because the node's lease expired.
    KilledByWatchdog,
}

impl Phase {
    pub fn is_running(&self) -> bool {
        matches!(self, Phase::Running(_))
    }

    pub fn has_ended(&self) -> bool {
        matches!(self, Phase::Exited(_) | Phase::KilledByWatchdog)
    }
}

/// How the main process of a container has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    pub code: i64,
    pub out_of_memory: bool,
}

/// A container event from the engine, for a skep task. Another program may have caused it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    pub task: TaskId,
    pub id: ContainerId,
    pub kind: ContainerEventKind,
}

/// What has happened to a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerEventKind {
    Started(Health),
    /// The health status changed.
    Checked(Health),
    Died(Exit),
    /// Killed by the watchdog because the node's lease expired, or removed before it could start.
    KilledByWatchdog,
    Removed,
}

impl ContainerEventKind {
    pub fn is_end(&self) -> bool {
        use ContainerEventKind::{Died, KilledByWatchdog, Removed};
        matches!(self, Died(_) | KilledByWatchdog | Removed)
    }
}

/// An operation of the runtime on one task; at most one at a time per task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    Pull(ImageRequest),
    Create(Arc<Assignment>),
    Start(ContainerId),
    /// Starts a container that has run before. The result is [`Outcome::Started`].
    Restart(ContainerId),
    /// Stops the container with its own stop timeout.
    Stop(ContainerId),
    /// Stops it with a very short timeout, because the lease is about to expire.
    StopQuickly(ContainerId),
    /// Removes the container and its anonymous volumes.
    Remove(ContainerId),
}

impl Operation {
    pub fn failed(&self, failure: OperationFailure) -> Outcome {
        match self {
            Operation::Pull(_) => Outcome::Pulled(Err(failure)),
            Operation::Create(_) => Outcome::Created(Err(failure)),
            Operation::Start(_) | Operation::Restart(_) => Outcome::Started(Err(failure)),
            Operation::Stop(_) | Operation::StopQuickly(_) => Outcome::Stopped(Err(failure)),
            Operation::Remove(_) => Outcome::Removed(Err(failure)),
        }
    }
}

/// An image and its platform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageRequest {
    pub image: ImageRef,
    /// `None` means the node's own platform.
    pub platform: Option<Platform>,
    /// The registry may have a newer version than the nodes: ask it first.
    pub is_update: bool,
    pub share: ImageShare,
}

/// Result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Pulled(Result<(), OperationFailure>),
    Created(Result<ContainerId, OperationFailure>),
    /// A started container has the health status so far.
    Started(Result<Health, OperationFailure>),
    Stopped(Result<(), OperationFailure>),
    Removed(Result<(), OperationFailure>),
}

impl Outcome {
    pub fn are_networks_pending(&self) -> bool {
        matches!(
            self,
            Outcome::Created(Err(OperationFailure::NetworksPending { .. }))
                | Outcome::Started(Err(OperationFailure::NetworksPending { .. }))
        )
    }

    pub fn is_unanswered_launch(&self) -> bool {
        matches!(
            self,
            Outcome::Created(Err(OperationFailure::EngineUnreachable { .. }))
                | Outcome::Started(Err(OperationFailure::EngineUnreachable { .. }))
        )
    }
}

/// Why an operation on an image or a container has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperationFailure {
    /// It is unknown whether the engine did it.
    #[error("the engine did not answer: {detail}")]
    EngineUnreachable { detail: String },
    /// The container cannot be created yet: the image has to be pulled first.
    #[error("the image is not on this node")]
    ImageMissing,
    #[error("no registry has the image: {detail}")]
    NoSuchImage { detail: String },
    #[error("the registry can't provide the image right now: {detail}")]
    RegistryUnreachable { detail: String },
    /// Another attempt can succeed.
    #[error("cannot copy the image from other nodes: {detail}")]
    ImageCopyFailed { detail: String },
    #[error("bind source path does not exist: {path}")]
    BindSourceMissing { path: String },
    /// The engine was not called, and the operation is repeated.
    #[error(
        "no disk is mounted at {mount_point}: mount it, or if it is gone for good, remove it from \
         /etc/fstab and create a folder there"
    )]
    DiskNotMounted { mount_point: String },
    /// The lease expired between the request and the start.
    #[error("the node has no lease to start the task")]
    NoLease,
    /// The operation was not sent to the engine, because the task is no longer desired.
    #[error("the operation was withdrawn")]
    Withdrawn,
    /// Nothing was done yet, and the operation is repeated. The text says what the task waits for.
    #[error("{detail}")]
    NetworksPending { detail: String },
    /// Another container has the task's name, or [writes to its data](crate::start_check). The
    /// start is repeated.
    #[error("{detail}")]
    OtherContainer { detail: String },
    /// The creation is repeated once the assignment has these paths. See
    /// [`common::volume::anonymous`].
    #[error("waiting until the managers have recorded the volumes of its image")]
    UnrecordedVolumes { paths: BTreeSet<String> },
    #[error("a container with this name already exists")]
    NameTaken,
    /// An earlier request has started it.
    #[error("the container has already exited")]
    AlreadyExited,
    #[error("no such container")]
    NoSuchContainer,
    #[error("{detail}")]
    Refused { detail: String },
}
