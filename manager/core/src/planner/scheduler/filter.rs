//! Hard placement conditions: whether a node can run a task, and if not, why.

use super::exclusive;
use super::images::ImageView;
use super::pending_reason::Refusal;
use super::volume_affinity::VolumeAffinity;
use crate::planner::draft::Draft;
use crate::state::addresses::AllocationError;
use crate::state::{Load, State, homes};
use common::network::Port;
use common::node::resources::{GenericResources, Resources};
use common::node::{Availability, Node, NodeState};
use common::service::{Service, TaskSpec};
use common::{NodeId, Timestamp};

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
    /// The task is of a global service, so it cannot go to a more stable node instead.
    pub(crate) is_only_choice: bool,
    pub(crate) image: ImageView,
    /// Only for the replacement of a task on an unreachable node, which must not overload this one.
    pub(crate) lacks_memory: bool,
    pub(crate) volume_affinity: VolumeAffinity,
    pub(crate) address_error: Option<AllocationError>,
    /// Free generic resources. Only set if the spec requests some.
    pub(crate) generic_free: GenericResources,
    /// Host-mode ports in use. Only set if the spec requests one.
    pub(crate) host_ports: Vec<Port>,
}

impl Candidate {
    pub(super) fn free(&self) -> Resources {
        self.total.saturating_sub(self.load.reserved)
    }

    /// Adds a task of the service to the node's load.
    pub(crate) fn take(&mut self, spec: &TaskSpec) {
        self.load.reserved = self.load.reserved.saturating_add(spec.reservations);
        self.load.tasks += 1;
        exclusive::take_generic(&mut self.generic_free, &spec.generic);
        self.host_ports.extend(spec.host_ports.iter().cloned());
        self.service_tasks += 1;
        self.image.is_being_pulled = !self.image.is_available;
    }

    /// Frees the resources of a task that ends before its replacement starts.
    pub(crate) fn release(&mut self, spec: &TaskSpec) {
        self.load.reserved = self.load.reserved.saturating_sub(spec.reservations);
        exclusive::release_generic(&mut self.generic_free, &spec.generic);
        exclusive::release_ports(&mut self.host_ports, &spec.host_ports);
    }
}

/// Checks cheap conditions first. Users see only the first one that fails.
pub(crate) fn check(
    draft: &Draft<'_>,
    spec: &TaskSpec,
    candidate: &Candidate,
) -> Result<(), Refusal> {
    let Some(node) = draft.node(candidate.node) else {
        return Err(Refusal::Down);
    };
    check_ready(node, candidate, draft.now.at)?;
    if let Some(refusal) = &candidate.volume_affinity.refusal {
        return Err(refusal.clone());
    }
    check_constraints(node, spec)?;
    if let Some(shortage) = candidate.free().shortage_for(spec.reservations) {
        return Err(Refusal::Resources {
            shortage,
            free: candidate.free(),
        });
    }
    exclusive::check_generic(&candidate.generic_free, spec)?;
    exclusive::check_ports(&candidate.host_ports, spec)?;
    if let Some(max) = spec
        .replicas_max_per_node
        .filter(|it| candidate.service_tasks >= *it)
    {
        return Err(Refusal::MaxPerNode(max));
    }
    if let Some(address_error) = &candidate.address_error {
        return Err(Refusal::Address(address_error.clone()));
    }
    match &candidate.image.refusal {
        Some(refusal) => Err(refusal.clone()),
        None if candidate.image.is_being_pulled => Err(Refusal::ImageBeingPulled),
        None => Ok(()),
    }
}

/// Checks for free addresses without regard to the tasks that this plan places. If the plan needs
/// too many, `apply` refuses some of its changes and the next plan places those tasks again.
pub(crate) fn annotate_addresses(draft: &Draft<'_>, spec: &TaskSpec, candidates: &mut [Candidate]) {
    if spec.networks.is_empty() {
        return;
    }
    for candidate in candidates {
        candidate.address_error = draft.state.check_addresses(spec, candidate.node).err();
    }
}

fn check_ready(node: &Node, candidate: &Candidate, now: Timestamp) -> Result<(), Refusal> {
    check_availability(node)?;
    if now < node.status.schedulable_at && !candidate.is_only_choice {
        return Err(Refusal::RecentlyDown {
            until: node.status.schedulable_at,
        });
    }
    Ok(())
}

pub(crate) fn check_availability(node: &Node) -> Result<(), Refusal> {
    match (&node.status.state, node.spec.availability) {
        (NodeState::Joining, _) => Err(Refusal::Joining),
        (NodeState::Down(_), _) => Err(Refusal::Down),
        (NodeState::Ready, Availability::Pause) => Err(Refusal::Paused),
        (NodeState::Ready, Availability::Drain) => Err(Refusal::Draining),
        (NodeState::Ready, Availability::Active) => Ok(()),
    }
}

pub(crate) fn check_constraints(node: &Node, spec: &TaskSpec) -> Result<(), Refusal> {
    let unmet = spec
        .constraints
        .iter()
        .find(|it| !it.matches(&node.attributes()));
    unmet.map_or(Ok(()), |it| Err(Refusal::Constraint(it.clone())))
}

/// Whether a global service should have a task on the node. That includes nodes that are down or
/// paused: they keep their task.
pub(crate) fn may_have_global(state: &State, node: &Node, service: &Service) -> bool {
    node.spec.availability != Availability::Drain
        && service.spec.task.allows(node)
        && homes::allows_global_task(state, service, node.id)
}
