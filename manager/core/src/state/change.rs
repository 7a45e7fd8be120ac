//! Changes to the cluster state: the entries of the Raft log.

use crate::state::alerts::AlertChange;
use crate::state::autoscaling::AutoscalingChange;
use crate::state::backups::BackupChange;
use crate::state::compose_takeovers::TakeoverChange;
use crate::state::dashboard::DashboardChange;
use crate::state::deployments::DeploymentChange;
use crate::state::domains::DomainChange;
use crate::state::git::GitChange;
use crate::state::rebalancing::RebalancingChange;
use crate::state::restore_points::PointChange;
use crate::state::schedule::ScheduleChange;
use crate::state::snapshots::SnapshotChange;
use crate::state::standbys::StandbyChange;
use crate::state::thefts::TheftChange;
use crate::state::volume_operations::OperationChange;
use common::cluster::{CertificateAuthority, Cluster, KeyDigest};
use common::config::ConfigObject;
use common::image::registry::{Registry, RegistryLogin};
use common::network::NetworkSpec;
use common::network::floating::FloatingAddress;
use common::node::{Node, NodeDescription, NodeKind, NodeSpec, NodeState, Role};
use common::secret::Secret;
use common::service::ServiceSpec;
use common::service::update::{UpdateFailure, UpdateState};
use common::stack::ComposeFile;
use common::task::{DesiredState, Observation, Task};
use common::volume::VolumeInstance;
use common::volume::{Primary, VolumeName, VolumeOptions};
use common::{ConfigId, Name, NetworkId, NodeId, ServiceId, Stamp, TaskId, Timestamp, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::net::{Ipv4Addr, SocketAddr};

/// Changes that form one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The leader's time when it proposed the batch.
    pub stamp: Stamp,
    pub atomicity: Atomicity,
    pub changes: Vec<Change>,
    /// The user that has requested the changes. It is empty if skep has decided them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
}

impl Batch {
    pub fn new(stamp: Stamp, atomicity: Atomicity, changes: Vec<Change>) -> Batch {
        Batch {
            stamp,
            atomicity,
            changes,
            author: String::new(),
        }
    }
}

/// What happens to the rest of a batch if one of its changes is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Atomicity {
    /// One refused change refuses the whole batch. User requests are applied like this.
    AllOrNothing,
    /// A change that no longer fits the state is skipped, and the others are applied. Plans are
    /// applied like this.
    BestEffort,
}

/// One change to the cluster state. The entries of the Raft log consist of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    InitCluster(Box<Cluster>),
    /// Invalidates the join tokens of this role.
    SetJoinSecret {
        role: Role,
        secret: Secret,
    },

    Config(ConfigChange),
    /// Changes the record of a volume: its primary, and the nodes that have a copy.
    Volume(VolumeChange),
    /// Changes networks and their addresses.
    Network(NetworkChange),

    /// Adds a node, which may connect from now on.
    AddNode(Box<Node>),
    /// `base` is the node's version that the request was based on.
    SetNodeSpec {
        node: NodeId,
        base: Version,
        spec: NodeSpec,
    },
    /// Stores what the node has reported about itself.
    DescribeNode {
        node: NodeId,
        description: Box<NodeDescription>,
        kind: NodeKind,
        address: SocketAddr,
    },
    /// Stores the leader's decision whether the node is ready or down.
    SetNodeState {
        node: NodeId,
        state: NodeState,
        schedulable_at: Timestamp,
        flaps: u32,
    },
    /// Removes a node, which must not return with the same ID.
    RemoveNode {
        node: NodeId,
        base: Version,
    },

    /// Adds a service. The planner creates its tasks.
    CreateService {
        id: ServiceId,
        spec: Box<ServiceSpec>,
    },
    /// Starts an update if the task template has changed.
    SetServiceSpec {
        service: ServiceId,
        base: Version,
        spec: Box<ServiceSpec>,
    },
    /// Restores the previous spec number `to`, but keeps the current mode and number of replicas.
    /// `from` is the number of the current spec. Without `trouble`, a user requested the rollback.
    RollBackService {
        service: ServiceId,
        from: u32,
        to: u32,
        trouble: Option<UpdateFailure>,
    },
    /// Sets the state of the update to the spec with this number.
    SetUpdateState {
        service: ServiceId,
        number: u32,
        state: UpdateState,
        trouble: Option<UpdateFailure>,
    },
    /// A user stops the service, or starts it again.
    SetStopped {
        service: ServiceId,
        is_stopped: bool,
    },
    /// The node of the task has reported that its image declares a `VOLUME` at these paths.
    AddImageVolumes {
        task: TaskId,
        paths: BTreeSet<String>,
    },
    /// A user removes the service. Its record stays until its last task is gone.
    RemoveService {
        service: ServiceId,
        base: Version,
    },
    /// The planner deletes the record of a removed service, whose last task is gone.
    DropService {
        service: ServiceId,
    },

    /// Adds a task, which may have a node already.
    CreateTask(Box<Task>),
    /// Assigns the task to a node, and allocates its addresses.
    PlaceTask {
        task: TaskId,
        node: NodeId,
    },
    /// Sets the desired state. A lower state than the current one changes nothing.
    RaiseDesired {
        task: TaskId,
        desired: DesiredState,
    },
    /// `node` sent the report. Only the node to which the task is assigned may report it.
    ObserveTask {
        task: TaskId,
        node: NodeId,
        observed: Observation,
    },
    /// The task's node is lost: the managers no longer wait for its report.
    OrphanTask {
        task: TaskId,
    },
    /// Deletes a task that is no longer needed as history.
    RemoveTask {
        task: TaskId,
    },

    /// A user logs in to a registry. `None` means that the user logs out.
    SetLogin {
        registry: Registry,
        login: Option<RegistryLogin>,
    },

    /// Refuses the node's certificates with a lower serial number, and records its present key.
    RevokeCertificates {
        node: NodeId,
        below: u64,
        key: KeyDigest,
    },
    /// Replaces the key of the datagrams between nodes, which a removed node still has.
    SetPeerKey {
        key: Secret,
    },
    /// Starts to replace the certificate authority by this one.
    RotateCa {
        new: CertificateAuthority,
    },
    /// Sets the key of autolock. `None` turns autolock off.
    SetUnlockKey {
        key: Option<Secret>,
    },

    /// Adds the stack, as it is now, to its history. After a rollback, `restored` is its target.
    RecordStack {
        stack: Name,
        restored: Option<u32>,
        file: ComposeFile,
    },
    /// Starts the stack's deployment with this number, or takes it to its next step.
    Deployment {
        stack: Name,
        number: u32,
        change: DeploymentChange,
    },
    /// Changes the number of replicas by the load, or pauses that.
    Autoscaling {
        service: ServiceId,
        change: AutoscalingChange,
    },
    /// Starts and ends the runs of a scheduled job, or pauses them.
    Schedule {
        service: ServiceId,
        change: ScheduleChange,
    },
    /// Starts and ends the moves that spread a service evenly.
    Rebalancing {
        service: ServiceId,
        change: RebalancingChange,
    },
    /// Changes alerts and their receivers.
    Alert(AlertChange),
    Standby(StandbyChange),
    Snapshot(SnapshotChange),
    VolumeOperation(OperationChange),
    Backup(BackupChange),
    /// Changes the certificates of domains, and the settings of the proxies.
    Domain(DomainChange),
    Dashboard(DashboardChange),
    AddFloatingAddress(FloatingAddress),
    RemoveFloatingAddress(Ipv4Addr),
    /// Replaces what a stolen node had.
    Theft(TheftChange),
    /// Lets a new stack replace the containers of `docker compose`.
    ComposeTakeover {
        stack: Name,
        change: TakeoverChange,
    },
    Git(Box<GitChange>),
    /// Saves the data of a stack before an upgrade.
    RestorePoint {
        stack: Name,
        change: PointChange,
    },
}

/// Changes to configs and secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigChange {
    /// In a stack, a new version takes over the name.
    Create(Box<ConfigObject>),
    /// Replaces the labels. Nothing else of a config or secret can change.
    SetLabels {
        config: ConfigId,
        base: Version,
        labels: BTreeMap<String, String>,
    },
    /// Removes a config or secret, unless an active service uses it.
    Remove { config: ConfigId },
}

/// A change to the record of a volume, such as its primary or the nodes that have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeChange {
    /// Records a volume that the node has created at a user's request.
    Create {
        volume: VolumeName,
        node: NodeId,
        options: VolumeOptions,
    },
    /// A user sets the primary, with a command or by the deployment of a relative path.
    SetPrimary {
        volume: VolumeName,
        primary: Primary,
    },
    /// The node reported a volume that one of its tasks mounts.
    Found { volume: VolumeName, node: NodeId },
    /// The node reported the volume, and that is why the volume's first task was placed there.
    FoundBeforeTask { volume: VolumeName, node: NodeId },
    /// The machine of the `previous` node has joined again, and has that node's volumes.
    NodeReturned { previous: NodeId, node: NodeId },
    /// Requested by a user: these nodes must remove their copies.
    Remove {
        volume: VolumeName,
        nodes: BTreeSet<NodeId>,
    },
    /// The node has removed its copy as requested.
    Gone { volume: VolumeName, node: NodeId },
    /// Requested by a user with `--forget`: drops these nodes from the record without waiting for
    /// the removal.
    Forget {
        volume: VolumeName,
        nodes: BTreeSet<NodeId>,
    },
    /// A takeover gives a service, which is yet to be created, an anonymous volume of a container.
    Adopt {
        volume: VolumeName,
        service: Name,
        target: String,
    },
    /// A user has confirmed that this container writes to the data of the service.
    AcceptWriter { service: Name, container: String },
    /// A user has deployed the service on this node, so its new data should go there.
    DeployedOn { service: Name, node: NodeId },
    /// The task starts without the anonymous volumes of its slot. This is only for the event log.
    LeftBehind { task: TaskId, from: NodeId },
    /// The node has files in this instance of a named volume.
    Filled {
        volume: VolumeName,
        node: NodeId,
        instance: VolumeInstance,
    },
}

/// A change that creates, updates or removes a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkChange {
    /// In a stack, a new version takes over the name.
    Create {
        id: NetworkId,
        spec: Box<NetworkSpec>,
        /// The fixed addresses that the stack's services ask for. The virtual IPs avoid them.
        fixed_addresses: Vec<IpAddr>,
    },
    /// Changes only settings on which the network's tasks do not depend.
    Set {
        network: NetworkId,
        base: Version,
        spec: Box<NetworkSpec>,
    },
    /// Removes a network, unless a service uses it.
    Remove { network: NetworkId },
}
