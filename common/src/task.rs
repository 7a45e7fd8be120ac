//! Tasks: each runs one container once.

pub mod assignment;
pub mod lease;

use crate::id::{NetworkId, NodeId, ServiceId, TaskId, Version};
use crate::network::ListeningPorts;
use crate::time::{Stamp, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// One run of one container of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub service: ServiceId,
    pub slot: Slot,
    /// The version of the service from whose task spec the task was created.
    pub template: Version,
    pub placement: Placement,
    /// The managers set the desired state.
    pub desired: DesiredState,
    /// The node's agent reports the status, from `Assigned` on.
    pub status: TaskStatus,
    pub created: Stamp,
    /// When the task became `Running`. The time is kept after the task has stopped.
    pub ran: Option<Timestamp>,
    /// The IP address on each network, assigned together with the node. Other tasks can reuse the
    /// addresses after this task has stopped.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<NetworkId, IpAddr>,
    /// The task whose network a sidecar uses, chosen together with the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_owner: Option<TaskId>,
}

/// The slot of a service that a task fills. Each slot has one live task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slot {
    /// A replica number, starting at 1.
    Replica(u32),
    /// The node, for global services.
    Node(NodeId),
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Slot::Replica(number) => number.fmt(f),
            Slot::Node(node) => node.fmt(f),
        }
    }
}

/// The node to which the scheduler has assigned a task, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    Unplaced,
    OnNode(NodeId),
}

impl Placement {
    pub fn node(self) -> Option<NodeId> {
        match self {
            Placement::Unplaced => None,
            Placement::OnNode(node) => Some(node),
        }
    }
}

string_enum! {
    /// What the managers want the agent to do with a task. It only moves forward.
    #[derive(PartialOrd, Ord)]
    pub enum DesiredState {
        /// Pull the image and create the container, but do not start it: the slot's previous task
        /// is still running.
        Ready = "Ready",
        Running = "Running",
        /// Stop the task, but keep its record and its container as history.
        Shutdown = "Shutdown",
        Remove = "Remove",
    }
}

string_enum! {
    /// The observed state of a task. It only moves forward: the greater state is the later one.
    #[derive(PartialOrd, Ord)]
    pub enum TaskState {
        New = "New",
        Pending = "Pending",
        Assigned = "Assigned",
        Accepted = "Accepted",
        Preparing = "Preparing",
        Ready = "Ready",
        Starting = "Starting",
        Running = "Running",
        Complete = "Complete",
        Shutdown = "Shutdown",
        Failed = "Failed",
        Rejected = "Rejected",
        /// The node has been down for too long; managers no longer wait for its report.
        Orphaned = "Orphaned",
    }
}

impl TaskState {
    /// Whether the task has stopped for good.
    pub fn is_terminal(self) -> bool {
        self > TaskState::Running
    }

    /// Whether the state is stored in the Raft log. Agents report all other states again to a new
    /// leader.
    pub fn is_persisted(self) -> bool {
        self == TaskState::Assigned || self >= TaskState::Running
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a task cannot go from {from} to {to}")]
pub struct InvalidTransition {
    pub from: TaskState,
    pub to: TaskState,
}

/// The stored state of a task, with the time of its last change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    pub since: Stamp,
    /// Why the task failed, or why it is unhealthy although it keeps running.
    pub failure: Option<Failure>,
}

/// A state of a task, as its agent reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    pub state: TaskState,
    pub failure: Option<Failure>,
    /// Progress for display, such as `pulling redis:7 (12 of 30 MiB)`. It is never stored.
    pub message: String,
    /// The ports of a running task without a health check or published ports. `None` means that
    /// they are unknown. They are never stored.
    #[serde(skip)]
    pub listening_ports: Option<ListeningPorts>,
    /// The paths at which the image declares a `VOLUME` that the service does not have yet. The
    /// task waits until the managers have added them to the service.
    #[serde(skip)]
    pub image_volumes: BTreeSet<String>,
}

impl Observation {
    pub fn of(state: TaskState) -> Observation {
        Observation {
            state,
            failure: None,
            message: String::new(),
            listening_ports: None,
            image_volumes: BTreeSet::new(),
        }
    }

    pub fn failed(state: TaskState, failure: Failure) -> Observation {
        Observation {
            failure: Some(failure),
            ..Observation::of(state)
        }
    }
}

/// Why a task has failed or was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    #[error("{}", describe_exit(*code, *out_of_memory))]
    Exited { code: i64, out_of_memory: bool },
    #[error("its machine or Docker Engine was restarted")]
    MachineRestarted,
    /// `detail` is the last output of the health check.
    #[error("its health check failed{}", paren(detail))]
    Unhealthy { detail: String },
    #[error("its container was removed from outside")]
    ContainerGone,
    #[error("No such image: {image}{}", paren(detail))]
    NoSuchImage { image: String, detail: String },
    /// A retry can succeed. The leader counts the consecutive failures on this node in `tries`.
    #[error("No such image: {image}; trying again{}", paren(detail))]
    RegistryUnreachable {
        image: String,
        detail: String,
        tries: u32,
    },
    #[error("bind source path does not exist on this node: {path}")]
    BindSourceMissing { path: String },
    #[error("{detail}")]
    EngineRefused { detail: String },
    #[error("its node was lost")]
    NodeLost,
    /// The node's lease expired, so the at-most-one task was stopped.
    #[error("its node was cut off from the managers, and it must not run twice")]
    CutOff,
    /// A retry can succeed. `tries` is counted as for `RegistryUnreachable`.
    #[error(
        "No such image: {image}; cannot copy it from other nodes{}",
        paren(detail)
    )]
    ImageCopyFailed {
        image: String,
        detail: String,
        tries: u32,
    },
}

impl Failure {
    /// Returns the texts that an agent can choose freely.
    pub fn texts_mut(&mut self) -> Vec<&mut String> {
        match self {
            Failure::NoSuchImage { image, detail }
            | Failure::RegistryUnreachable { image, detail, .. }
            | Failure::ImageCopyFailed { image, detail, .. } => vec![image, detail],
            Failure::Unhealthy { detail } | Failure::EngineRefused { detail } => vec![detail],
            Failure::BindSourceMissing { path } => vec![path],
            Failure::Exited { .. }
            | Failure::MachineRestarted
            | Failure::ContainerGone
            | Failure::NodeLost
            | Failure::CutOff => Vec::new(),
        }
    }

    /// Whether the image was missing. Another node can have it.
    pub fn is_missing_image(&self) -> bool {
        use Failure::{ImageCopyFailed, NoSuchImage, RegistryUnreachable};
        matches!(
            self,
            NoSuchImage { .. } | RegistryUnreachable { .. } | ImageCopyFailed { .. }
        )
    }
}

fn describe_exit(code: i64, out_of_memory: bool) -> String {
    if out_of_memory {
        format!("out of memory: killed by the kernel at its memory limit (exit {code})")
    } else {
        format!("exited with code {code}")
    }
}

fn paren(detail: &str) -> String {
    if detail.is_empty() {
        String::new()
    } else {
        format!(" ({detail})")
    }
}

impl Task {
    /// Rejects transitions from a terminal state or to an earlier state.
    pub fn check_transition(&self, to: TaskState) -> Result<(), InvalidTransition> {
        let from = self.status.state;
        if to <= from || from.is_terminal() {
            return Err(InvalidTransition { from, to });
        }
        Ok(())
    }

    /// Like [`Task::check_transition`], but also accepts a change in the health of a running task.
    pub fn check_report(&self, report: &Observation) -> Result<(), InvalidTransition> {
        let keeps_running =
            self.status.state == TaskState::Running && report.state == TaskState::Running;

        if keeps_running && self.status.failure != report.failure {
            return Ok(());
        }
        self.check_transition(report.state)
    }

    /// Whether the task runs, and passes its health check if it has one.
    pub fn is_healthy(&self) -> bool {
        self.status.state == TaskState::Running && self.status.failure.is_none()
    }

    /// Whether the task keeps running although it fails its health check.
    pub fn is_unhealthy(&self) -> bool {
        self.status.state == TaskState::Running && self.status.failure.is_some()
    }

    /// Whether the task is ready on its node, but must not start yet.
    pub fn is_prepared(&self) -> bool {
        self.placement.node().is_some() && self.desired == DesiredState::Ready
    }

    /// Whether the task fills its slot: it is supposed to run and has not stopped.
    pub fn is_live(&self) -> bool {
        self.desired <= DesiredState::Running && !self.status.state.is_terminal()
    }
}
