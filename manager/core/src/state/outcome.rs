//! The outcome of applying a change: an event that names what has changed, or why it was refused.

use crate::state::addresses::AllocationError;
use common::config::ConfigKind;
use common::formats::units::display_bytes;
use common::network::{Protocol, Subnet};
use common::task::InvalidTransition;
use common::volume::VolumeName;
use common::{ConfigId, Name, NetworkId, NodeId, ServiceId, TaskId};

/// IDs of changed objects. Receivers read the new values from the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    ServiceChanged(ServiceId),
    TaskChanged {
        service: ServiceId,
        task: TaskId,
        node: Option<NodeId>,
    },
    NodeChanged(NodeId),
    ClusterChanged,
    ConfigChanged(ConfigId),
    VolumesChanged,
    NetworkChanged(NetworkId),
    LoginsChanged,
    AlertsChanged,
    DomainsChanged,
    DeploymentChanged,
    /// Anything may have changed: a snapshot was installed, or events were lost.
    Resync,
}

/// The result of applying one change.
pub(crate) type Outcome = Result<Event, Conflict>;

/// Why a change was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("there is no cluster yet")]
    NoCluster,
    #[error("node {0} is not a member of this cluster")]
    NoSuchNode(NodeId),
    #[error("the node is the only manager: promote another node first (skep node promote NODE)")]
    LastManager,
    #[error("there is no {0} {1}")]
    NotFound(&'static str, String),
    #[error("the ID {0} is in use")]
    IdTaken(String),
    #[error("the name `{name}` is in use by another {kind}")]
    NameTaken { kind: &'static str, name: Name },
    #[error("the object was changed by another request: read it again and retry")]
    Outdated,
    #[error(transparent)]
    InvalidTransition(#[from] InvalidTransition),
    #[error(
        "{what} is in use by {services}: remove it from the service, and wait until the tasks with it have stopped"
    )]
    InUse { what: String, services: String },
    #[error("network {network} is in use by the container {container} on {node}: stop that first")]
    NetworkHasContainer {
        network: Name,
        container: String,
        node: Name,
    },
    #[error("{}", describe_missing(*kind, name))]
    MissingConfig { kind: ConfigKind, name: Name },
    #[error("network {name}: network {owner} already uses {subnet}; choose another subnet")]
    SubnetTaken {
        name: Name,
        subnet: Subnet,
        owner: Name,
    },
    #[error(
        "network {name}: the new settings require a new network, but the old one uses {subnet} \
         until all its tasks have been replaced; choose another subnet"
    )]
    SubnetTakenByPreviousVersion { name: Name, subnet: Subnet },
    #[error(
        "{name}: port {port}/{} is already published by {owner} on all nodes; publish another \
         port, or give both ports `mode: host` and run the services on different nodes",
        protocol.as_str()
    )]
    PortTaken {
        name: Name,
        port: u16,
        protocol: Protocol,
        owner: Name,
    },
    #[error(
        "the configs and secrets of the cluster would exceed {} in total (every manager keeps them \
         in memory): remove some (`skep config rm`, `skep secret rm`), or put large files into a \
         volume or an image",
        display_bytes(*bytes_max as u64)
    )]
    ConfigsTooLarge { bytes_max: usize },
    #[error(transparent)]
    Domain(#[from] crate::state::domains::DomainConflict),
    #[error(transparent)]
    Address(#[from] AllocationError),
    #[error("this login address was used already, or has expired")]
    InvitationInvalid,
    #[error("the cluster already exists")]
    ClusterExists,
    #[error("a rotation of the CA is already in progress")]
    CaRotationInProgress,
    #[error("{0} replicas are too many")]
    TooManyReplicas(u32),
    #[error("a service cannot be renamed")]
    ServiceRenamed,
    #[error("version {number} of the service's specification is no longer stored")]
    SpecNotStored { number: u32 },
    #[error("the service still has tasks")]
    ServiceHasTasks,
    #[error("the task is already assigned to a node")]
    TaskAlreadyAssigned,
    #[error("the task is not assigned to node {0}")]
    TaskNotOnNode(NodeId),
    #[error("{0} is being removed there: try again")]
    VolumeBeingRemoved(VolumeName),
    #[error("{0} is being moved or restored: wait for that (see `skep volume inspect {0}`)")]
    VolumeMoving(VolumeName),
    #[error("no task on node {node} mounts {volume}")]
    VolumeNotMounted { volume: VolumeName, node: NodeId },
}

impl Conflict {
    pub(crate) fn not_found(kind: &'static str, id: impl ToString) -> Conflict {
        Conflict::NotFound(kind, id.to_string())
    }

    /// Refuses to remove an object that services still use.
    pub(crate) fn check_unused(what: String, services: Vec<String>) -> Result<(), Conflict> {
        let services = services.join(", ");
        if services.is_empty() {
            Ok(())
        } else {
            Err(Conflict::InUse { what, services })
        }
    }
}

/// The result of applying a batch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// Positions of refused changes in the batch, with the reason.
    pub refused: Vec<(usize, Conflict)>,
    pub events: Vec<Event>,
}

fn describe_missing(kind: ConfigKind, name: &Name) -> String {
    match kind {
        ConfigKind::Config | ConfigKind::Secret => {
            format!("{kind} {name} does not exist: create it with `skep {kind} create` first")
        }
        ConfigKind::Files | ConfigKind::InitialData | ConfigKind::Variables => {
            format!("the cluster no longer has this version of {name}: deploy its stack again")
        }
    }
}
