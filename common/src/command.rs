//! The commands with which users change a cluster, and the replies to them.
//!
//! A front end builds a [`Command`], `manager_core::commands` decides it, and the leader commits
//! the result. The message `Command` in `proto/skep/v1/commands.proto` has the same variants and
//! fields, and the conversion is generated from it.
//!
//! An object is given by its name, its ID or a prefix of its ID. A node can also be `self`, the one
//! on which the user runs the command.

use crate::cluster::alert::ReceiverKind;
use crate::config::{Blob, ConfigKind, NewConfig};
use crate::domains::{DomainName, DomainSettingsUpdate};
use crate::image::registry::Registry;
use crate::image::{ImageRef, ResolveImage};
use crate::network::NetworkSpec;
use crate::network::floating::FloatingAddress;
use crate::node::{Availability, Role};
use crate::secret::Secret;
use crate::service::ServiceSpec;
use crate::stack::git::{GitDeployment, GitKeys, GitSource};
use crate::stack::{ServiceRevision, StackSpec};
use crate::status::stack::{DeploymentView, PlanView};
use crate::volume::standby::StandbyPolicyUpdate;
use crate::{ConfigId, Name, NetworkId, NodeId, ServiceId, Version, WallTime};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

/// A change that a user asks for. A command that lists several objects changes all of them or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    // Services.
    CreateService {
        spec: Box<ServiceSpec>,
        resolve_image: ResolveImage,
    },
    /// Applies the difference between `old` and `new`, so that an older client keeps the fields
    /// that it doesn't have. Fails unless the service still has this version.
    UpdateService {
        id: ServiceId,
        version: Version,
        old: Box<ServiceSpec>,
        new: Box<ServiceSpec>,
        resolve_image: ResolveImage,
    },
    /// Restores the spec with this number, or else the previous one.
    RollBackService {
        service: String,
        to: Option<u32>,
    },
    ScaleServices {
        replicas: Vec<Replicas>,
    },
    RemoveServices {
        services: Vec<String>,
    },
    /// Lets the leader scale a service again, after a user has scaled it by hand.
    ResumeAutoscaling {
        service: String,
    },
    /// Runs a scheduled job now.
    RunJob {
        job: String,
    },
    PauseSchedule {
        job: String,
    },
    ResumeSchedule {
        job: String,
    },

    // Stacks.
    /// Describes what `DeployStack` would do, and changes nothing.
    PlanStack {
        stack: Box<StackRequest>,
        /// The images that the deployment would build first. Their tags aren't resolved.
        images_to_build: Vec<ImageRef>,
    },
    DeployStack {
        stack: Box<StackRequest>,
    },
    /// Restores the version with this number, or else the previous one.
    RollBackStack {
        stack: Name,
        to: Option<u32>,
    },
    /// Restores a version together with the snapshots from just before it was upgraded.
    RollBackStackWithData {
        stack: Name,
        to: Option<u32>,
    },
    /// Ends a deployment that still waits for its migrations.
    CancelDeployment {
        stack: Name,
    },
    /// Lets an upgrade continue without the restore point that it waits for.
    SkipRestorePoint {
        stack: Name,
    },
    /// Ends the tasks of these services of a stack, or of all, and keeps everything else.
    StopStack {
        stack: Name,
        services: Vec<Name>,
    },
    StartStack {
        stack: Name,
        services: Vec<Name>,
    },
    /// Removes stacks, but keeps their volumes.
    RemoveStacks {
        stacks: Vec<String>,
    },
    /// Deploys the commits of a git repository from now on.
    FollowRepository {
        source: GitSource,
        keys: GitKeys,
    },
    UnfollowRepository {
        source: GitSource,
    },

    // Configs, secrets and registries.
    CreateConfig {
        config: NewConfig,
    },
    /// Replaces the labels. Nothing else of a config or a secret can change.
    SetConfigLabels {
        kind: ConfigKind,
        config: String,
        labels: BTreeMap<String, String>,
    },
    RemoveConfigs {
        kind: ConfigKind,
        configs: Vec<String>,
    },
    /// Stores the credentials for a registry, which the client has encrypted.
    Login {
        registry: Registry,
        user: String,
        sealed: Blob,
    },
    Logout {
        registry: Registry,
    },

    // Volumes. The leader carries out moves, failovers and restores after the command has returned.
    CreateVolume {
        volume: NewVolume,
    },
    /// Changes the node whose copy the tasks use. It copies no data.
    SetVolumePrimary {
        volume: String,
        node: String,
    },
    /// Moves a volume, together with all that share a task with it.
    MoveVolume {
        volume: String,
        node: String,
    },
    CancelVolumeMove {
        volume: String,
    },
    /// Moves all volumes that services use on a node, and then drains it.
    EmptyNode {
        node: String,
    },
    /// Continues with the standby on this node, or else with the newest one.
    FailOverVolume {
        volume: String,
        node: Option<String>,
    },
    /// Accepts the live data of a volume, whatever it lacks.
    AcceptLostWrites {
        volume: String,
    },
    /// Without a volume, this sets the cluster's default. Without an update, it removes the policy.
    SetStandbyPolicy {
        volume: Option<String>,
        update: Option<StandbyPolicyUpdate>,
    },
    RemoveSnapshot {
        id: String,
    },
    RestoreVolume {
        restore: VolumeRestore,
    },
    RemoveVolumes {
        removal: VolumeRemoval,
    },

    // Networks and domains.
    CreateNetwork {
        spec: NetworkSpec,
    },
    RemoveNetworks {
        networks: Vec<String>,
    },
    /// Removes the networks that no service uses.
    PruneNetworks {
        keep: Vec<NetworkId>,
    },
    AddAddress {
        floating: FloatingAddress,
    },
    RemoveAddress {
        address: Ipv4Addr,
    },
    ConfigureDomains {
        update: DomainSettingsUpdate,
    },
    /// Ends the wait after a failed order.
    RetryCertificate {
        name: DomainName,
    },

    // Nodes and keys.
    UpdateNode {
        node: String,
        update: NodeUpdate,
    },
    /// A node that isn't down must be forced.
    RemoveNode {
        node: String,
        force: bool,
    },
    /// Removes stolen nodes, and starts to replace the keys that they had. No nodes stand for a
    /// stolen copy of the cluster state, such as a backup.
    ReportTheft {
        nodes: Vec<String>,
        force: bool,
    },
    RotateJoinToken {
        role: Role,
    },
    /// Starts to replace the CA, all certificates and the join tokens.
    RotateCa {
        /// Only checks that the rotation could start.
        is_dry_run: bool,
    },
    /// If autolock is on already, its key stays.
    SetAutolock {
        is_on: bool,
    },
    /// Does nothing while autolock is off.
    RotateUnlockKey,

    // Alerts and the dashboard.
    AddReceiver {
        name: Name,
        kind: ReceiverKind,
        /// It may contain a password or a token.
        url: Secret,
    },
    RemoveReceivers {
        names: Vec<Name>,
    },
    /// Turns the daily check for newer images on or off.
    SetUpdateCheck {
        is_on: bool,
    },
    EndDashboardLogin {
        id: String,
    },
    /// Stops the dashboard, and ends all logins.
    StopDashboard,
}

/// What the managers do with a command that puts data at risk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Risks {
    /// They change nothing, and list the risks so that the user can confirm them.
    Refuse,
    /// Like `Refuse`, but data that a service shares with another program is only a warning. This
    /// is for Docker's API, which can't ask.
    CannotAsk,
    /// The user has confirmed these lines. Any other risk is refused, because the cluster may have
    /// changed while the question was open.
    Accept(Vec<String>),
    /// For a step of a larger operation that the user has asked for.
    AcceptAll,
}

impl Risks {
    pub fn is_confirmation(&self) -> bool {
        matches!(self, Risks::Accept(_) | Risks::AcceptAll)
    }

    pub fn accepts(&self, risk: &str) -> bool {
        match self {
            Risks::Refuse | Risks::CannotAsk => false,
            Risks::Accept(lines) => risk.lines().all(|line| lines.iter().any(|it| it == line)),
            Risks::AcceptAll => true,
        }
    }
}

/// The answer to a command that the cluster has accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Receipt {
    pub reply: Reply,
    pub warnings: Vec<String>,
}

/// What a command has created or started, so that a client can show it or wait for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Reply {
    #[default]
    Done,
    /// A service that was created or updated.
    Service(ServiceRevision),
    RolledBack {
        revision: ServiceRevision,
        /// The number of the spec that is restored.
        to: u32,
    },
    /// The services whose number of replicas has changed.
    Scaled {
        services: Vec<ServiceId>,
    },
    /// The number of a job's new run.
    Run(u32),
    Planned(PlanView),
    Deployed {
        plan: PlanView,
        deployment: DeploymentView,
    },
    Cancelled(DeploymentView),
    Config(ConfigId),
    Network(NetworkId),
    Pruned {
        networks: Vec<Name>,
    },
    Draining {
        node: NodeId,
        /// The services whose tasks move to other nodes.
        services: Vec<ServiceId>,
    },
    TheftReported {
        /// What only the owner can change, each with how to do it.
        steps: Vec<String>,
    },
}

/// The new number of replicas of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replicas {
    pub service: String,
    pub count: u32,
}

/// A stack that a user wants to deploy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackRequest {
    pub spec: StackSpec,
    pub resolve_image: ResolveImage,
    /// The images of the services with `build`. Any node may have built them, even if a registry
    /// has the same name.
    pub built_images: Vec<ImageRef>,
    pub git: Option<GitDeployment>,
}

/// A named volume to create on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewVolume {
    pub name: Name,
    pub node: String,
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
}

/// A volume to restore. By default, it is restored in place from its newest backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeRestore {
    pub volume: String,
    /// The ID of a snapshot or a backup, or its beginning.
    pub snapshot: Option<String>,
    pub not_after: Option<WallTime>,
    /// With a new name, the snapshot becomes a new volume, and the given one stays as it is.
    pub new_name: Option<Name>,
    pub node: Option<String>,
}

/// Volumes to remove. By default, all nodes delete their data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeRemoval {
    pub volumes: Vec<String>,
    /// Only the copies on these nodes are removed. No nodes mean all copies.
    pub nodes: Vec<String>,
    /// The managers drop their records without waiting for the nodes, whose disks may be gone.
    pub forget: bool,
}

/// The settings of a node that a user changes. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeUpdate {
    pub availability: Option<Availability>,
    pub role: Option<Role>,
    pub labels_put: BTreeMap<String, String>,
    pub labels_remove: Vec<String>,
    /// Zero resets it to the default.
    pub down_after: Option<Duration>,
}
