//! What front ends show to users: the status of services and tasks here, and that of other objects
//! in the modules. `manager_core::status` determines it.

pub mod access;
pub mod alert;
pub mod backup;
pub mod config;
pub mod domains;
pub mod image;
pub mod network;
pub mod node;
pub mod problem;
pub mod stack;
pub mod usage;
pub mod volume;

use crate::formats::text::quoted;
use crate::id::{NetworkId, NodeId, ServiceId, TaskId, Version};
use crate::network::Port;
use crate::task::{DesiredState, Failure, Slot, TaskState};
use crate::time::Stamp;
use problem::Problem;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// How many tasks of a service run, and whether the service has reached its desired state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceStatus {
    /// Running tasks on nodes that are up.
    pub running: u32,
    /// The desired number of tasks. For a global service, it is the number of suitable nodes.
    pub desired: u32,
    pub completed: u32,
    /// Slots whose task runs, or has completed as it should.
    pub converged: u32,
    /// Tasks that should have stopped, but still run.
    pub stopping: u32,
    pub progress: Progress,
}

/// Whether the desired state is reached, is still in progress, or was given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// All desired tasks run, and all others have stopped.
    Converged,
    Progressing {
        reason: String,
    },
    /// The managers have given up. Only a user can change that.
    Failed {
        reason: String,
        exit_code: Option<i64>,
    },
}

/// A task, as shown to users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskView {
    pub id: TaskId,
    pub service: ServiceId,
    pub service_name: String,
    pub slot: Slot,
    /// The version of the service from whose task spec the task was created.
    pub template: Version,
    pub image: String,
    /// The `container_name` of its spec.
    pub container_name: Option<String>,
    pub addresses: BTreeMap<NetworkId, IpAddr>,
    /// Ports that are published on the task's node only.
    pub host_ports: Vec<Port>,
    /// The name is empty if the task has no node.
    pub node_name: String,
    pub node: Option<NodeId>,
    pub node_is_down: bool,
    pub desired: DesiredState,
    /// The task belongs to a job, so it runs to completion.
    pub is_job: bool,
    /// The latest reported state, which may be ahead of the stored one.
    pub state: TaskState,
    pub since: Stamp,
    pub created: Stamp,
    pub failure: Option<Failure>,
    /// An error, what the task waits for, or the current activity. It is often empty.
    pub remark: String,
    /// The task waits for a node, and a node has refused it because it cannot get the image.
    pub lacks_image: bool,
    /// The node to which the task is tied, and by what, as in `rasp2 (volume shop_data)`. It is
    /// often empty.
    pub primary: String,
}

/// Where the data of a service's mount is, and what that means for its tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeLocation {
    /// The kind and the name, such as `volume shop_data` or `bind mount /srv/pg`.
    pub volume: String,
    /// The name of the primary node. It is empty if the volume has no primary, or none yet.
    pub primary: String,
    pub explanation: String,
}

impl std::fmt::Display for VolumeLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.volume, self.explanation)
    }
}

impl TaskView {
    /// Returns the name of the task: `SERVICE.SLOT`.
    pub fn name(&self) -> String {
        format!("{}.{}", self.service_name, self.slot)
    }

    /// Returns a line such as `web.1 is preparing on rasp1 (pulling the image)`.
    pub fn summary(&self) -> String {
        let name = self.name();
        let node = &self.node_name;
        let state = match self.state {
            TaskState::New => "is new",
            TaskState::Pending => "is pending",
            TaskState::Assigned => "is assigned",
            TaskState::Accepted => "is accepted",
            TaskState::Preparing => "is preparing",
            TaskState::Ready => "is ready",
            TaskState::Starting => "is starting",
            TaskState::Running => "is running",
            TaskState::Complete => "completed",
            TaskState::Shutdown => "stopped",
            TaskState::Failed => "failed",
            TaskState::Rejected => "was rejected",
            TaskState::Orphaned => "was orphaned",
        };

        let sentence = if node.is_empty() {
            format!("{name} {state}")
        } else if self.node_is_down && !self.state.is_terminal() {
            // Its state is only the last one that the node has reported.
            format!("{name} is on {node}, which is down")
        } else {
            format!("{name} {state} on {node}")
        };

        match self.remark.as_str() {
            "" => sentence,
            remark => format!("{sentence} ({remark})"),
        }
    }

    /// Returns the desired state as Docker shows it: `Shutdown` for a failed task, and `Complete`
    /// for a task of a job.
    pub fn docker_desired_state(&self) -> DockerDesiredState {
        let has_failed = self.state.is_terminal() && self.state != TaskState::Complete;
        match self.desired {
            DesiredState::Ready | DesiredState::Running if self.is_job && !has_failed => {
                DockerDesiredState::Complete
            }
            DesiredState::Ready | DesiredState::Running if self.state.is_terminal() => {
                DockerDesiredState::Shutdown
            }
            DesiredState::Ready => DockerDesiredState::Ready,
            DesiredState::Running => DockerDesiredState::Running,
            DesiredState::Shutdown => DockerDesiredState::Shutdown,
            DesiredState::Remove => DockerDesiredState::Remove,
        }
    }
}

string_enum! {
    /// The desired state of a task, as Docker would show it.
    pub enum DockerDesiredState {
        Ready = "Ready",
        Running = "Running",
        Complete = "Complete",
        Shutdown = "Shutdown",
        Remove = "Remove",
    }
}

/// Why a service is not in its desired state: the answer to `skep why`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    pub service: String,
    pub status: ServiceStatus,
    pub findings: Vec<Finding>,
    pub volumes: Vec<VolumeLocation>,
}

/// One problem of a service, with all tasks that have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub problem: Problem,
    /// The names of the tasks. There are none if the problem concerns the whole service.
    pub tasks: Vec<String>,
    /// Why each node cannot run the tasks, by its name.
    pub nodes: BTreeMap<String, String>,
    /// The latest failed tasks, the newest first.
    pub failures: Vec<TaskView>,
    /// The task with which a series of crashes has begun. It is `None` after a single one.
    pub first_failure: Option<TaskView>,
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Finding {
        Finding {
            problem,
            tasks: Vec::new(),
            nodes: BTreeMap::new(),
            failures: Vec::new(),
            first_failure: None,
        }
    }
}

impl Finding {
    /// Returns the tasks whose last lines explain it: the latest failure, and the first one.
    pub fn quoted_tasks(&self) -> impl Iterator<Item = &TaskView> {
        let latest = self.failures.first();
        let first = self.first_failure.as_ref();
        latest.into_iter().chain(first)
    }
}

/// A command that is suggested to the user to solve a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remedy {
    /// What the remedy achieves, in words that continue "To …".
    pub purpose: String,
    pub command: String,
    /// The same as the command, for programs. Only the usual remedies have one.
    pub action: Option<RemedyAction>,
}

/// A remedy in a form that a program can carry out. Services, stacks, nodes and volumes are given
/// by their names. The `loss` of a failover is the time whose changes the standby may lack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemedyAction {
    RollBack { service: String },
    Restart { service: String },
    Scale { service: String, replicas: u32 },
    LimitMemory { service: String, mebibytes: u64 },
    StartStack { stack: String },
    ActivateNode { node: String },
    FailOver { volume: String, loss: Duration },
    MoveVolume { volume: String, node: String },
    CancelMove { volume: String },
    AcceptLoss { volume: String },
    PruneImages,
    BackUp,
    ShowLogs { service: String },
    ShowService { service: String },
    ShowNode { node: String },
}

impl RemedyAction {
    /// `purpose` continues "To …".
    pub fn remedy(self, purpose: impl Into<String>) -> Remedy {
        Remedy {
            purpose: purpose.into(),
            command: format!("skep {}", self.arguments()),
            action: Some(self),
        }
    }

    fn arguments(&self) -> String {
        use RemedyAction as Action;

        match self {
            Action::RollBack { service } => format!("service rollback {service}"),
            Action::Restart { service } => format!("service update --force {service}"),
            Action::Scale { service, replicas } => format!("service scale {service}={replicas}"),
            Action::LimitMemory { service, mebibytes } => {
                format!("service update --limit-memory {mebibytes}M {service}")
            }
            Action::StartStack { stack } => format!("stack start {stack}"),
            Action::ActivateNode { node } => format!("node update --availability active {node}"),
            Action::FailOver { volume, .. } => format!("volume failover {}", quoted(volume)),
            Action::MoveVolume { volume, node } => format!("volume mv {} {node}", quoted(volume)),
            Action::CancelMove { volume } => format!("volume mv --cancel {}", quoted(volume)),
            Action::AcceptLoss { volume } => {
                format!("volume update --accept-loss {}", quoted(volume))
            }
            Action::PruneImages => "image prune --all".to_owned(),
            Action::BackUp => "backup run".to_owned(),
            Action::ShowLogs { service } => format!("service logs --tail 50 {service}"),
            Action::ShowService { service } => format!("why {service}"),
            Action::ShowNode { node } => format!("node inspect --pretty {node}"),
        }
    }
}
