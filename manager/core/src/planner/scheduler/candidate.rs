//! What the scheduler has found out about one node, for the tasks that it is placing. The
//! `annotate` functions of the other modules fill it in, and the filter and the ranking read it.

use crate::planner::pending_reason::Refusal;
use crate::state::Load;
use crate::state::addresses::AllocationError;
use common::NodeId;
use common::network::Port;
use common::node::resources::{GenericResources, Resources};
use common::service::TaskSpec;

/// A node with its load, including the tasks that this plan has placed so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) total: Resources,
    pub(crate) load: Load,
    /// Live tasks on the node that belong to the service being placed.
    pub(crate) service_tasks: u32,
    /// The values of the labels over which the service is spread.
    pub(crate) zone: Vec<String>,
    pub(crate) recent_failures: u32,
    /// A more stable node would be of no use, such as for the task of a global service.
    pub(crate) is_only_choice: bool,
    pub(crate) image: ImageView,
    /// The node has too little free memory for the task. It is set only for a task that replaces
    /// one on an unreachable node.
    pub(crate) lacks_memory: bool,
    /// The node's engine is slow, so the task goes there only for its data or as the last choice.
    pub(crate) is_overloaded: bool,
    pub(crate) volume_affinity: VolumeAffinity,
    /// The task is a single replica, and the node does not have its stack's data.
    pub(crate) is_away_from_stack: bool,
    /// Why the node does not suit the service as a sidecar, or as the owner of a network.
    pub(crate) sidecar_refusal: Option<Box<Refusal>>,
    pub(crate) address_error: Option<Box<AllocationError>>,
    /// The free generic resources. They are set only if the spec requests some.
    pub(crate) generic_free: GenericResources,
    /// The host-mode ports in use. They are set only if the spec requests one.
    pub(crate) host_ports: Vec<Port>,
    /// A task of another service has the spec's container name there.
    pub(crate) is_name_taken: bool,
}

/// Whether one node has the image of the service that is being placed.
#[derive(Debug, Clone, Default)]
pub(crate) struct ImageView {
    /// The node has the image, can copy it, or has not reported its images yet.
    pub(crate) is_available: bool,
    /// Another task on the node is trying to get the image.
    pub(crate) is_being_pulled: bool,
    pub(crate) refusal: Option<Refusal>,
    /// Nodes that have the image are preferred: some node could not get it, or it seems to exist
    /// only for other platforms.
    pub(crate) is_last_choice: bool,
}

/// How well one node suits the volumes of the task that is being placed.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeAffinity {
    pub(crate) refusal: Option<Refusal>,
    /// How many of the volumes the task would rather have on another node.
    pub(crate) volumes_elsewhere: u32,
    /// The task has new data, and the user has deployed its service on another node.
    pub(crate) is_away_from_user: bool,
}

impl Candidate {
    pub(super) fn free(&self) -> Resources {
        self.total.saturating_sub(self.load.reserved)
    }

    /// Adds a task of the service to the node's load.
    pub(crate) fn take(&mut self, spec: &TaskSpec) {
        self.load.reserved = self.load.reserved.saturating_add(spec.reservations);
        self.load.tasks += 1;
        take_generic(&mut self.generic_free, &spec.generic);
        self.host_ports.extend(spec.host_ports.iter().cloned());
        self.service_tasks += 1;
        self.image.is_being_pulled = !self.image.is_available;
    }

    /// Frees the resources of a task that ends before its replacement starts.
    pub(crate) fn release(&mut self, spec: &TaskSpec) {
        self.load.reserved = self.load.reserved.saturating_sub(spec.reservations);
        release_generic(&mut self.generic_free, &spec.generic);
        release_ports(&mut self.host_ports, &spec.host_ports);
    }
}

/// Finds a node among the candidates, which are sorted by node ID.
pub(super) fn index_of(candidates: &[Candidate], node: NodeId) -> Option<usize> {
    candidates.binary_search_by_key(&node, |it| it.node).ok()
}

pub(super) fn take_generic(free: &mut GenericResources, taken: &GenericResources) {
    for (kind, amount) in taken {
        if let Some(free) = free.get_mut(kind) {
            *free = free.saturating_sub(*amount);
        }
    }
}

fn release_generic(free: &mut GenericResources, amounts: &GenericResources) {
    for (kind, amount) in amounts {
        let free = free.entry(kind.clone()).or_default();
        *free = free.saturating_add(*amount);
    }
}

pub(super) fn release_ports(taken: &mut Vec<Port>, ports: &[Port]) {
    for port in ports {
        if let Some(index) = taken.iter().position(|it| it == port) {
            taken.remove(index);
        }
    }
}
