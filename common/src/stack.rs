//! Stacks: services, configs, secrets and networks that are deployed and removed together.

pub mod compose_project;
pub mod git;

use crate::config::NewConfig;
use crate::id::{NodeId, ServiceId, TaskId};
use crate::name::Name;
use crate::network::NetworkSpec;
use crate::service::{Service, ServiceSpec};
use crate::status::VolumeLocation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The services, configs, secrets and networks that a user deploys together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackSpec {
    pub name: Name,
    /// Each service has the name of the stack in its spec.
    pub services: Vec<ServiceSpec>,
    /// The commands of `x-before-update`, by the name of their service. Such a command must succeed
    /// before the service gets new tasks.
    pub migrations: BTreeMap<Name, Vec<String>>,
    /// The stack's own configs and secrets, without external ones.
    pub configs: Vec<NewConfig>,
    /// The stack's own networks, without external ones.
    pub networks: Vec<NetworkSpec>,
    /// Whether to remove the stack's services that are not in this request.
    pub prune: bool,
    /// The user selected only some services: the deployment ignores all others of the stack.
    pub is_partial: bool,
    /// The node that has the files to which relative paths refer, or `None` if they are on a
    /// machine outside the cluster.
    pub node: Option<NodeId>,
    pub file: ComposeFile,
}

/// The Compose file of a stack, without the content of secrets. The managers only keep it for
/// users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComposeFile {
    pub text: String,
    /// The values of the variables in the text. They are apart from it, so that an editor can
    /// deploy the file again without showing a password.
    pub variables: BTreeMap<String, String>,
    /// It is set if the file is from a git repository.
    pub commit: Option<String>,
}

/// One service in the plan of a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePlan {
    pub name: Name,
    pub action: PlannedAction,
    /// Where the data of the service is after the deployment, as far as that changes.
    pub volumes: Vec<VolumeLocation>,
    /// The variables that get new values, which no spec shows.
    pub changed_variables: Vec<String>,
}

/// What a deployment does with a service.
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

/// One network in the plan of a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkPlan {
    pub name: Name,
    pub action: PlannedNetwork,
}

/// What a deployment does with a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannedNetwork {
    Create {
        spec: Box<NetworkSpec>,
    },
    /// The settings change in place, so running tasks are not affected.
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
    /// The name of the slot, such as `web.1`.
    pub name: String,
    /// The name is empty if the task has no node yet.
    pub node_name: String,
}

/// The spec that a service has right after a user's command. A client waits for it, and so notices
/// if a later command replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRevision {
    pub service: ServiceId,
    /// The number of the spec.
    pub number: u32,
    /// Whether an update to this spec is in progress.
    pub is_under_way: bool,
}

impl ComposeFile {
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    pub fn size_bytes(&self) -> usize {
        let variables = self.variables.iter();
        let sizes = variables.map(|(name, value)| name.len() + value.len());
        self.text.len() + sizes.sum::<usize>()
    }
}

impl ServicePlan {
    /// Whether a plan has nothing to say about the service, and only counts it.
    pub fn is_unchanged(&self) -> bool {
        self.action == PlannedAction::Keep && self.volumes.is_empty()
    }
}

impl PlannedAction {
    /// Whether the service is in the Compose files.
    pub fn is_deployed(&self) -> bool {
        match self {
            PlannedAction::Create { .. } | PlannedAction::Update { .. } | PlannedAction::Keep => {
                true
            }
            PlannedAction::Remove { .. } | PlannedAction::Orphan => false,
        }
    }
}

impl ServiceRevision {
    pub fn of(service: &Service) -> ServiceRevision {
        let update = service.update.as_ref();
        ServiceRevision {
            service: service.id,
            number: service.number,
            is_under_way: update.is_some_and(|it| it.state.is_under_way()),
        }
    }
}
