//! Stacks: services, configs, secrets and networks that are deployed and removed together.

use crate::config::NewConfig;
use crate::id::{NodeId, TaskId};
use crate::name::Name;
use crate::network::NetworkSpec;
use crate::service::ServiceSpec;
use crate::status::VolumeLocation;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackSpec {
    pub name: Name,
    /// Each has the name of the stack in its spec.
    pub services: Vec<ServiceSpec>,
    /// The stack's own configs and secrets, without external ones.
    pub configs: Vec<NewConfig>,
    /// The stack's own networks, without external ones.
    pub networks: Vec<NetworkSpec>,
    /// Removes the stack's services that are not in this request.
    pub prune: bool,
    /// The user selected only some services: the deployment ignores all others of the stack.
    pub is_partial: bool,
    /// The node that has the files to which relative paths refer. `None`: another machine.
    pub node: Option<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePlan {
    pub name: Name,
    pub action: PlannedAction,
    /// After the deployment.
    pub volumes: Vec<VolumeLocation>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannedAction {
    Create {
        spec: Box<ServiceSpec>,
    },
    Update {
        old: Box<ServiceSpec>,
        new: Box<ServiceSpec>,
        replaced: Vec<ReplacedTask>,
    },
    Keep,
    Remove {
        tasks: Vec<ReplacedTask>,
    },
    /// The stack has the service, but the compose files do not. It keeps running.
    Orphan,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkPlan {
    pub name: Name,
    pub action: PlannedNetwork,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannedNetwork {
    Create {
        spec: Box<NetworkSpec>,
    },
    /// Changes the settings in place; running tasks are not affected.
    Update {
        old: Box<NetworkSpec>,
        new: Box<NetworkSpec>,
    },
    /// A new network takes over the name, and the tasks on the old one are replaced.
    Replace {
        old: Box<NetworkSpec>,
        new: Box<NetworkSpec>,
    },
    Keep,
}

/// A task that a deployment stops or replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplacedTask {
    pub id: TaskId,
    /// `web.1`
    pub name: String,
    /// Empty: the task has no node yet.
    pub node_name: String,
}
