//! Why a task is pending, as shown to users.

use crate::state::addresses::AllocationError;
use common::formats::units::display_bytes;
use common::image::platform::Platform;
use common::network::Protocol;
use common::node::resources::{Resources, Shortage, display_cpus};
use common::service::constraint::Constraint;
use common::volume::VolumeName;
use common::{Name, NodeId, Timestamp};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Why a task waits. It is cheap to clone, because many tasks wait for the same reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingReason {
    /// Each node has refused the task.
    NoSuitableNode { refusals: Arc<[(NodeId, Refusal)]> },
    /// The conditions of `depends_on` are not met.
    Dependencies {
        unmet: Arc<[String]>,
        until: Option<Timestamp>,
    },
    /// The slot's previous task may still run on this node, and both must not run at the same time.
    PreviousTask {
        node: Option<Name>,
        until: Option<Timestamp>,
    },
}

/// Why a node cannot run a task. The text follows a number of nodes, as in `2 draining`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("still joining")]
    Joining,
    #[error("down")]
    Down,
    #[error("recently down and not yet stable")]
    RecentlyDown { until: Timestamp },
    #[error("paused")]
    Paused,
    #[error("draining")]
    Draining,
    #[error("not matching {0}")]
    Constraint(Constraint),
    #[error("lacking {}", lacking(.shortage))]
    Resources { shortage: Shortage, free: Resources },
    #[error("lacking {kind}")]
    Generic {
        kind: String,
        needed: u64,
        free: u64,
    },
    #[error("at max replicas per node ({0})")]
    MaxPerNode(u32),
    #[error("with port {port}/{} in use by another task", .protocol.as_str())]
    PortTaken { port: u16, protocol: Protocol },
    #[error("with its `container_name` in use by another service")]
    NameTaken,
    /// `on` contains the names of the nodes with the data.
    #[error("not the primary of {} (it is on {on})", volume.describe())]
    VolumeOnOtherNode { volume: VolumeName, on: String },
    #[error(
        "missing {} (is its disk mounted? `skep why` shows how else to go on)",
        volume.describe()
    )]
    VolumeMissing { volume: VolumeName },
    #[error("without its anonymous volumes (they are on {on})")]
    AnonymousVolumesOnOtherNode { on: Name },
    #[error("without {}", device.describe())]
    DeviceMissing { device: VolumeName },
    #[error("where a previous task still writes to its data")]
    VolumeInUse,
    #[error("waiting until {} has moved to {to}", volume.describe())]
    VolumeMoving { volume: VolumeName, to: String },
    /// The node would become the primary of a volume that this service needs too.
    #[error("unsuitable for {service}, which needs the same volumes")]
    UnsuitableForGroup { service: Name },
    #[error("without the network {0}")]
    WithoutNetwork(String),
    #[error("without a GPU that Docker can use")]
    WithoutGpu,
    #[error("without a running task of {service}, whose network it uses")]
    WithoutNetworkOwner { service: Name },
    #[error("unsuitable for {service}, which uses its network")]
    UnsuitableForSidecar { service: Name },
    #[error("waiting for reports about volumes")]
    VolumesNotReported { until: Option<Timestamp> },
    #[error("still removing volume {volume}")]
    VolumeBeingRemoved { volume: VolumeName },
    /// The node reported that it could not get the image.
    #[error("without the image")]
    ImageMissing { until: Option<Timestamp> },
    /// Other nodes have the image, but not for the node's platform.
    #[error("without the image for {0}")]
    ImageForOtherPlatform(Platform),
    /// An earlier task is trying to get the image.
    #[error("pulling the image")]
    ImageBeingPulled,
    #[error("without an address ({0})")]
    Address(Box<AllocationError>),
}

fn lacking(shortage: &Shortage) -> &'static str {
    match (shortage.cpu_nanos > 0, shortage.memory_bytes > 0) {
        (true, true) => "CPUs and memory",
        (true, false) => "CPUs",
        (false, _) => "memory",
    }
}

impl PendingReason {
    /// Returns the reason, with the maximum waiting time if there is one.
    pub fn describe(&self, now: Timestamp) -> String {
        if let PendingReason::PreviousTask {
            until: Some(until), ..
        } = self
        {
            let seconds = until.since(now).as_secs_f64().ceil();
            return format!("{self} (at most {seconds} s)");
        }
        self.to_string()
    }

    /// Whether a node has refused the task because it cannot get the image.
    pub fn lacks_image(&self) -> bool {
        let PendingReason::NoSuitableNode { refusals } = self else {
            return false;
        };

        refusals.iter().any(|(_, refusal)| {
            matches!(
                refusal,
                Refusal::ImageMissing { .. } | Refusal::ImageForOtherPlatform(_)
            )
        })
    }

    /// When to try again, even if no event arrives.
    pub fn retry_at(&self) -> Option<Timestamp> {
        match self {
            PendingReason::NoSuitableNode { refusals } => refusals
                .iter()
                .filter_map(|(_, refusal)| retry_at(refusal))
                .min(),
            PendingReason::Dependencies { until, .. }
            | PendingReason::PreviousTask { until, .. } => *until,
        }
    }
}

fn retry_at(refusal: &Refusal) -> Option<Timestamp> {
    if let Refusal::RecentlyDown { until } = refusal {
        return Some(*until);
    }
    if let Refusal::ImageMissing { until } | Refusal::VolumesNotReported { until } = refusal {
        return *until;
    }
    None
}

impl fmt::Display for PendingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PendingReason::NoSuitableNode { refusals } => {
                write!(f, "no suitable node: {}", summarize(refusals))
            }
            PendingReason::Dependencies { unmet, .. } => {
                write!(f, "waits for {}", unmet.join(", "))
            }
            PendingReason::PreviousTask { node, .. } => match node {
                Some(node) => write!(f, "waits until the previous task on {node} has stopped"),
                None => f.write_str("waits until the previous task has stopped"),
            },
        }
    }
}

/// Returns a text such as `1 draining, 2 lacking memory (need 512MiB, best has 300MiB)`.
fn summarize(refusals: &[(NodeId, Refusal)]) -> String {
    if refusals.is_empty() {
        return "the cluster has none".to_owned();
    }

    let mut groups: BTreeMap<String, Vec<&Refusal>> = BTreeMap::new();
    for (_, refusal) in refusals {
        groups.entry(refusal.to_string()).or_default().push(refusal);
    }

    let mut parts = Vec::new();
    for (reason, group) in groups {
        let nodes = group.len();
        match group.into_iter().filter_map(deficit).min() {
            Some(smallest) => parts.push(format!("{nodes} {reason} ({})", smallest.text)),
            None => parts.push(format!("{nodes} {reason}")),
        }
    }
    parts.join(", ")
}

/// The resources that a node lacks. The amounts come first, so that the best node is the smallest.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Deficit {
    generic: u64,
    memory_bytes: u64,
    cpu_nanos: u64,
    text: String,
}

fn deficit(refusal: &Refusal) -> Option<Deficit> {
    if let Refusal::Generic { needed, free, .. } = refusal {
        return Some(Deficit {
            generic: needed - free,
            text: format!("need {needed}, best has {free}"),
            ..Deficit::default()
        });
    }
    let Refusal::Resources { shortage, free } = refusal else {
        return None;
    };

    let mut parts = Vec::new();
    if shortage.memory_bytes > 0 {
        let needed = display_bytes(free.memory_bytes + shortage.memory_bytes);
        let free = display_bytes(free.memory_bytes);
        parts.push(format!("need {needed}, best has {free}"));
    }
    if shortage.cpu_nanos > 0 {
        let needed = display_cpus(free.cpu_nanos + shortage.cpu_nanos);
        let free = display_cpus(free.cpu_nanos);
        parts.push(format!("need {needed} CPUs, best has {free}"));
    }

    Some(Deficit {
        generic: 0,
        memory_bytes: shortage.memory_bytes,
        cpu_nanos: shortage.cpu_nanos,
        text: parts.join("; "),
    })
}
