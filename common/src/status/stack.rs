//! Stacks and their versions, as shown to users.

use crate::service::ServiceSpec;
use crate::stack::git::GitSource;
use crate::stack::{NetworkPlan, ServicePlan, ServiceRevision};
use crate::{Name, Stamp};
use std::collections::BTreeMap;

/// A stack in the list of stacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackView {
    pub name: Name,
    pub services: u32,
    /// The commit of its current version, if that is from git.
    pub commit: Option<String>,
    /// The folder whose commits the cluster deploys.
    pub follows: Option<GitSource>,
    /// The cluster does not do that now, because a user has intervened.
    pub is_paused: bool,
}

/// A deployment or a rollback in the history of a stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackVersionView {
    pub number: u32,
    pub since: Stamp,
    pub author: String,
    pub commit: Option<String>,
    /// The number of the version that a rollback has restored.
    pub restored: Option<u32>,
    pub services: Vec<ServiceSpec>,
    /// The services whose tasks have failed in this version.
    pub failed_services: Vec<Name>,
}

/// The Compose file of a stack's current version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackFile {
    pub text: String,
    /// A user has changed a service since the deployment.
    pub is_outdated: bool,
    /// The values of the variables in the text.
    pub variables: BTreeMap<String, String>,
}

/// What a deployment or a rollback changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanView {
    pub services: Vec<ServicePlan>,
    pub new_configs: Vec<Name>,
    pub networks: Vec<NetworkPlan>,
    /// What the user will have to confirm. It is empty once the deployment has been accepted.
    pub risks: Vec<String>,
}

/// What a client needs to watch a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeploymentView {
    pub stack: Name,
    /// It counts the deployments of the stack, and is 0 if nothing had to be stored.
    pub number: u32,
    /// A restore point, migrations or restores come before the rollout.
    pub has_first_step: bool,
    pub is_takeover: bool,
    /// The jobs that run the migrations, as long as they exist.
    pub jobs: Vec<Name>,
    /// The deployed services. The list is empty until the rollout begins.
    pub revisions: Vec<ServiceRevision>,
}
