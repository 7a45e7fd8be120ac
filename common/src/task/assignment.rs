//! Assignments: the tasks that a manager sends to a node.

use crate::Timestamp;
use crate::id::{IdGen, NetworkId, NodeId, ServiceId, TaskId};
use crate::service::{ONE_OFF_LABEL, TaskSpec};
use crate::task::lease::LEASE;
use crate::task::{DesiredState, Slot};
use crate::volume::anonymous::ImageVolumes;
use crate::volume::{VolumeInstance, VolumeName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A task with its spec, as the leader sends it to the node that runs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub task: TaskId,
    pub service: ServiceId,
    pub service_name: String,
    pub service_labels: BTreeMap<String, String>,
    pub slot: Slot,
    pub node: NodeId,
    /// The cluster time at which the task was created.
    pub created_at: Timestamp,
    pub desired: DesiredState,
    pub spec: Arc<TaskSpec>,
    /// The task's IP address on each network. The network map has the rest.
    pub addresses: BTreeMap<NetworkId, IpAddr>,
    /// The TCP ports of the container to which published ports and domains lead.
    pub target_ports: Vec<u16>,
    /// The node has reported the task as running, perhaps before a restart of its agent.
    pub was_running: bool,
    /// The task runs to completion, so its agent waits for no port, and its anonymous volumes end
    /// with it.
    pub is_job: bool,
    /// The task keeps running if it fails its health check. This may change while it runs.
    pub keeps_unhealthy: bool,
    /// Where the service has had the `VOLUME` of an image. The node adds the paths of this image.
    pub image_volumes: ImageVolumes,
    /// The volumes and paths in which the task must find its data. Docker would create them empty.
    pub required_volumes: BTreeSet<VolumeName>,
    /// Which instances of the named ones have had files.
    pub volume_instances: BTreeMap<VolumeName, VolumeInstance>,
    /// The name of the container whose network a sidecar uses.
    pub network_container: Option<String>,
    /// The names of containers outside the cluster that a user has allowed to write to its data.
    pub accepted_writers: BTreeSet<String>,
    /// The length of the lease that the task needs because its data can fail over automatically.
    /// It may change while the task runs.
    pub data_lease: Option<Duration>,
}

/// What a node without a leader learns about a task of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotTask {
    pub service: ServiceId,
    pub slot: Slot,
    pub created_at: Timestamp,
}

impl SlotTask {
    pub fn replaces(&self, other: &Assignment) -> bool {
        let is_same_slot = self.service == other.service && self.slot == other.slot;
        is_same_slot && self.created_at > other.created_at
    }
}

impl Assignment {
    pub fn slot_task(&self) -> SlotTask {
        SlotTask {
            service: self.service,
            slot: self.slot,
            created_at: self.created_at,
        }
    }

    /// Returns for how long the task may run without contact to the managers, if that has a limit.
    pub fn lease_length(&self) -> Option<Duration> {
        if self.spec.at_most_one {
            Some(LEASE)
        } else {
            self.data_lease
        }
    }

    pub fn is_one_off(&self) -> bool {
        self.service_labels.contains_key(ONE_OFF_LABEL)
    }

    /// Returns the task's name in `skep service ps`: `SERVICE.SLOT`.
    pub fn slot_name(&self) -> String {
        format!("{}.{}", self.service_name, self.slot)
    }

    /// Returns `SERVICE.SLOT.TASK`, the name with which the task's container is created.
    pub fn task_name(&self) -> String {
        task_name(&self.service_name, self.slot, self.task)
    }

    /// Returns the name that the task's container has while it runs.
    pub fn container_name(&self) -> String {
        let given = self.spec.container.name.clone();
        given.unwrap_or_else(|| self.task_name())
    }
}

pub fn task_name(service: &str, slot: Slot, task: TaskId) -> String {
    format!("{service}.{slot}.{task}")
}

/// A message with the tasks of one node: all of them, or the changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AssignmentSet {
    /// All assignments. The node removes its other skep containers.
    Complete(Vec<Assignment>),
    /// Changes since the last message.
    Changes {
        put: Vec<Assignment>,
        remove: Vec<TaskId>,
    },
}

/// The tasks that a node has received. The leader and the agent each keep track of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignedTasks(pub BTreeMap<TaskId, DesiredState>);

impl AssignedTasks {
    pub fn apply(&mut self, set: &AssignmentSet) {
        match set {
            AssignmentSet::Complete(all) => {
                self.0.clear();
                self.put(all);
            }
            AssignmentSet::Changes { put, remove } => {
                for task in remove {
                    self.0.remove(task);
                }
                self.put(put);
            }
        }
    }

    fn put(&mut self, assignments: &[Assignment]) {
        for assignment in assignments {
            self.0.insert(assignment.task, assignment.desired);
        }
    }

    /// Returns a hash of the tasks and their desired states. It must be the same on all processors,
    /// and in all versions of skep.
    pub fn digest(&self) -> u64 {
        let mix = |digest: u64, word: u64| IdGen::from_seed(digest ^ word).next_u64();

        let mut digest = 0;
        for (task, desired) in &self.0 {
            digest = mix(digest, task.0);
            digest = mix(digest, *desired as u64);
        }
        digest
    }
}
