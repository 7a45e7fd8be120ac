//! State machine of one task: desired state and container status determine the next operation and
//! the reported state. It is stateless.

use crate::container::{ContainerId, Exit};
use crate::health::Health;
use crate::lease::LeaseStatus;
use common::task::{DesiredState, Failure, Observation, TaskState};

/// The desired state of a task. `None` means that no manager has sent assignments yet, so the task
/// is left alone.
pub type TaskGoal = Option<DesiredState>;

/// Status of a task's container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ContainerStatus {
    /// No container was created yet.
    #[default]
    None,
    Created(ContainerId),
    /// Created; the result of a start request is unknown, so it may run at any moment.
    Starting(ContainerId),
    Running(ContainerId, Health),
    Ended(ContainerId, EndReason),
    /// The container was removed.
    Gone,
}

impl ContainerStatus {
    pub fn id(&self) -> Option<&ContainerId> {
        match self {
            ContainerStatus::Created(id)
            | ContainerStatus::Starting(id)
            | ContainerStatus::Running(id, _)
            | ContainerStatus::Ended(id, _) => Some(id),
            ContainerStatus::None | ContainerStatus::Gone => None,
        }
    }
}

/// Why a container stopped.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum EndReason {
    Exited(Exit),
    /// The machine or the engine restarted.
    MachineRestarted,
    /// The agent stopped it as requested.
    #[default]
    Stopped,
    /// The agent stopped it because its health check failed.
    Unhealthy {
        detail: String,
    },
    /// The agent stopped it because another program had started it too early.
    StartedExternally,
    /// The agent stopped a sidecar, because the task whose network it has is restarted.
    NetworkOwnerEnded,
    /// The node's lease expired.
    LeaseExpired,
}

/// Whether a task's image is available.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ImageStatus {
    /// Unknown: try to create the container at once, which is fastest if the image is there.
    #[default]
    Untried,
    Missing,
    Pulled,
}

/// The operation in progress; at most one per task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationKind {
    Pull,
    Create,
    Start,
    Stop,
    Remove,
}

/// Returns why a running container must stop although its task is still desired. The end is
/// reported only after the container has stopped, otherwise its replacement would run beside it.
pub fn forced_end(
    goal: TaskGoal,
    container: &ContainerStatus,
    lease: LeaseStatus,
    keeps_unhealthy: bool,
) -> Option<EndReason> {
    let ContainerStatus::Running(_, health) = container else {
        return None;
    };

    match (goal?, health) {
        (DesiredState::Running, _) if lease == LeaseStatus::Expired => {
            Some(EndReason::LeaseExpired)
        }
        (DesiredState::Running, Health::Unhealthy { detail }) if !keeps_unhealthy => {
            let detail = detail.clone();
            Some(EndReason::Unhealthy { detail })
        }
        // Another task still runs in the slot: two of them must not run at once.
        (DesiredState::Ready, _) => Some(EndReason::StartedExternally),
        (DesiredState::Running | DesiredState::Shutdown | DesiredState::Remove, _) => None,
    }
}

/// Returns the status message while a container is being stopped.
pub fn stopping_message(end: &EndReason) -> String {
    match observe_end(end).failure {
        Some(failure) => format!("being stopped: {failure}"),
        None => "being stopped".to_owned(),
    }
}

/// Returns the operation that brings the task closer to its goal. The container's status must be
/// certain, and no operation may be in progress.
pub fn next_operation(
    goal: TaskGoal,
    container: &ContainerStatus,
    image: ImageStatus,
    lease: LeaseStatus,
) -> Option<OperationKind> {
    use ContainerStatus::{Created, Ended, Gone, Running, Starting};

    match (goal?, container) {
        (DesiredState::Ready | DesiredState::Running, ContainerStatus::None) => match image {
            ImageStatus::Missing => Some(OperationKind::Pull),
            ImageStatus::Untried | ImageStatus::Pulled => Some(OperationKind::Create),
        },
        (DesiredState::Running, Created(_) | Starting(_)) => match lease {
            LeaseStatus::MayStart => Some(OperationKind::Start),
            LeaseStatus::MayRun | LeaseStatus::Expired => None,
        },
        (DesiredState::Shutdown | DesiredState::Remove, Running(..)) => Some(OperationKind::Stop),
        // Removal prevents a late start.
        (DesiredState::Shutdown, Starting(_))
        | (DesiredState::Remove, Created(_) | Starting(_) | Ended(..)) => {
            Some(OperationKind::Remove)
        }
        (DesiredState::Ready, Created(_) | Starting(_))
        | (DesiredState::Ready | DesiredState::Running, Running(..) | Ended(..) | Gone)
        | (DesiredState::Shutdown, ContainerStatus::None | Created(_) | Ended(..) | Gone)
        | (DesiredState::Remove, ContainerStatus::None | Gone) => None,
    }
}

/// Returns the state to report for a task that has no [`forced_end`].
pub fn observe(
    goal: TaskGoal,
    container: &ContainerStatus,
    busy: Option<OperationKind>,
) -> Observation {
    let is_stopping = matches!(goal, Some(DesiredState::Shutdown | DesiredState::Remove));
    let is_preparing = goal == Some(DesiredState::Ready);

    let state = match container {
        ContainerStatus::Ended(..) if is_preparing => {
            return observe_end(&EndReason::StartedExternally);
        }
        ContainerStatus::Ended(..) | ContainerStatus::Gone if is_stopping => TaskState::Shutdown,
        ContainerStatus::Ended(_, end) => return observe_end(end),
        ContainerStatus::Gone => {
            return Observation::failed(TaskState::Failed, Failure::ContainerGone);
        }
        ContainerStatus::Running(_, Health::Unchecked | Health::Healthy) => TaskState::Running,
        ContainerStatus::Running(_, Health::Starting(startup)) if !is_stopping => {
            let message = startup.to_string();
            return Observation {
                message,
                ..Observation::of(TaskState::Starting)
            };
        }
        ContainerStatus::Running(_, Health::Unhealthy { detail }) if !is_stopping => {
            let detail = detail.clone();
            return Observation::failed(TaskState::Running, Failure::Unhealthy { detail });
        }
        // A task that is stopped on request has not failed, even if its health check fails.
        ContainerStatus::Running(_, Health::Starting(_) | Health::Unhealthy { .. }) => {
            TaskState::Starting
        }
        ContainerStatus::None | ContainerStatus::Created(_)
            if is_stopping && !may_run_soon(busy) =>
        {
            TaskState::Shutdown
        }
        ContainerStatus::Created(_) if is_preparing => TaskState::Ready,
        ContainerStatus::Created(_) | ContainerStatus::Starting(_) => TaskState::Starting,
        ContainerStatus::None if busy == Some(OperationKind::Pull) => TaskState::Preparing,
        ContainerStatus::None => TaskState::Accepted,
    };
    Observation::of(state)
}

/// Whether the operation in progress may create or start a container.
pub fn may_run_soon(busy: Option<OperationKind>) -> bool {
    matches!(busy, Some(OperationKind::Create | OperationKind::Start))
}

fn observe_end(end: &EndReason) -> Observation {
    let failure = match end.clone() {
        EndReason::Stopped => return Observation::of(TaskState::Shutdown),
        EndReason::Exited(Exit { code: 0, .. }) => return Observation::of(TaskState::Complete),
        EndReason::Exited(Exit {
            code,
            out_of_memory,
        }) => Failure::Exited {
            code,
            out_of_memory,
        },
        EndReason::MachineRestarted => Failure::MachineRestarted,
        EndReason::Unhealthy { detail } => Failure::Unhealthy { detail },
        EndReason::StartedExternally => {
            let detail = "another program started the container before the task was due to run";
            Failure::EngineRefused {
                detail: detail.to_owned(),
            }
        }
        EndReason::NetworkOwnerEnded => Failure::EngineRefused {
            detail: "the task whose network it uses has ended".to_owned(),
        },
        EndReason::LeaseExpired => Failure::CutOff,
    };
    Observation::failed(TaskState::Failed, failure)
}
