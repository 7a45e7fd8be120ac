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

/// Shared by all tasks that wait for the same reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingReason {
    // One refusal per node.
    NoSuitableNode {
        refusals: Arc<[(NodeId, Refusal)]>,
    },
    Dependencies {
        unmet: Arc<[String]>,
        until: Option<Timestamp>,
    },
    // The slot's previous task may still run on this node, and both must not run at the same time.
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
    /// `on` contains the names of the nodes with the data.
    #[error("not the home of {} (it is on {on})", volume.describe())]
    VolumeOnOtherNode { volume: VolumeName, on: String },
    #[error(
        "missing {} (is its disk mounted? To start without the data, use \
         `skep volume rm --forget {volume}`)",
        volume.describe()
    )]
    VolumeMissing { volume: VolumeName },
    #[error("without its anonymous volumes (they are on {on})")]
    AnonymousVolumesOnOtherNode { on: Name },
    #[error("without {}", device.describe())]
    DeviceMissing { device: VolumeName },
    #[error("where the first replica writes to {}", volume.describe())]
    VolumeOfFirstReplica { volume: VolumeName },
    #[error("where a previous task still writes to its data")]
    VolumeInUse,
    /// The node would become the home of a volume that this service needs too.
    #[error("unsuitable for {service}, which needs the same volumes")]
    UnsuitableForGroup { service: Name },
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
    /// By an earlier task.
    #[error("pulling the image")]
    ImageBeingPulled,
    #[error("without an address ({0})")]
    Address(AllocationError),
}

fn lacking(shortage: &Shortage) -> &'static str {
    match (shortage.cpu_nanos > 0, shortage.memory_bytes > 0) {
        (true, true) => "CPUs and memory",
        (true, false) => "CPUs",
        (false, _) => "memory",
    }
}

impl PendingReason {
    /// The reason, with the maximum waiting time if there is one.
    pub fn describe(&self, now: Timestamp) -> String {
        if let PendingReason::PreviousTask {
            until: Some(until), ..
        } = self
        {
            return format!(
                "{self} (at most {} s)",
                until.since(now).as_secs_f64().ceil()
            );
        }
        self.to_string()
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

/// `no suitable node: 1 draining, 2 lacking memory (need 512MiB, best has 300MiB)`
impl fmt::Display for PendingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let refusals = match self {
            PendingReason::NoSuitableNode { refusals } => refusals,
            PendingReason::Dependencies { unmet, .. } => {
                return write!(f, "waits for {}", unmet.join(", "));
            }
            PendingReason::PreviousTask { node, .. } => {
                let on = node
                    .as_ref()
                    .map_or(String::new(), |it| format!(" on {it}"));
                return write!(f, "waits until the previous task{on} has stopped");
            }
        };
        if refusals.is_empty() {
            return f.write_str("no suitable node: the cluster has none");
        }
        let mut groups: BTreeMap<String, Vec<&Refusal>> = BTreeMap::new();
        for (_, refusal) in refusals.iter() {
            groups.entry(refusal.to_string()).or_default().push(refusal);
        }
        let parts = groups.iter().map(|(reason, refusals)| {
            let smallest = refusals.iter().filter_map(|it| shortage(it)).min();
            let shortage = smallest.map_or(String::new(), |(_, it)| format!(" ({it})"));
            format!("{} {reason}{shortage}", refusals.len())
        });
        write!(
            f,
            "no suitable node: {}",
            parts.collect::<Vec<_>>().join(", ")
        )
    }
}

/// The missing resources: first their amounts, for comparing nodes, then the text.
fn shortage(refusal: &Refusal) -> Option<((u64, u64), String)> {
    if let Refusal::Generic { needed, free, .. } = refusal {
        return Some((
            (needed - free, 0),
            format!("need {needed}, best has {free}"),
        ));
    }
    let Refusal::Resources { shortage, free } = refusal else {
        return None;
    };
    let mut parts = Vec::new();
    if shortage.memory_bytes > 0 {
        let needed = display_bytes(free.memory_bytes + shortage.memory_bytes);
        parts.push(format!(
            "need {needed}, best has {}",
            display_bytes(free.memory_bytes)
        ));
    }
    if shortage.cpu_nanos > 0 {
        let needed = display_cpus(free.cpu_nanos + shortage.cpu_nanos);
        parts.push(format!(
            "need {needed} CPUs, best has {}",
            display_cpus(free.cpu_nanos)
        ));
    }
    Some((
        (shortage.memory_bytes, shortage.cpu_nanos),
        parts.join("; "),
    ))
}
