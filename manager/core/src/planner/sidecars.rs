//! Keeps a sidecar and the owner of its network on one node. `state::sidecars` explains the terms.
//!
//! The owner is placed first, so it must choose a node on which its sidecars can run too.

use crate::planner::anonymous_volumes;
use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use crate::planner::scheduler::filter;
use crate::state::primaries::{self, FIRST_SLOT, TaskVolume, Tie};
use crate::state::sidecars::can_own_network;
use common::NodeId;
use common::node::Node;
use common::service::{Service, TaskSpec};
use common::task::{Placement, Task};
use common::volume::VolumeName;

/// Returns why a task of the service cannot run on the node.
pub(crate) fn refusal(
    draft: &Draft<'_>,
    service: &Service,
    spec: &TaskSpec,
    node: NodeId,
) -> Option<Refusal> {
    if let Some(name) = spec.container.network.owner() {
        let owner = draft.state.service_named(name.as_str());
        let mut tasks = owner.into_iter().flat_map(|it| draft.tasks_of(it.id));

        if !tasks.any(|it| it.placement == Placement::OnNode(node) && can_own_network(it)) {
            let service = name.clone();
            return Some(Refusal::WithoutNetworkOwner { service });
        }
    }

    let sidecar = excluded_sidecar(draft, service, node)?;
    let service = sidecar.spec.name.clone();
    Some(Refusal::UnsuitableForSidecar { service })
}

/// Whether the task has lost its network, or is on a node on which a sidecar cannot run.
pub(crate) fn must_leave(draft: &Draft<'_>, service: &Service, task: &Task, node: NodeId) -> bool {
    let has_ended = |owner| !draft.task(owner).is_some_and(can_own_network);

    task.network_owner.is_some_and(has_ended) || excluded_sidecar(draft, service, node).is_some()
}

/// Returns the volumes of the service's sidecars that have no primary yet. A node may have their
/// data from before skep, so the owner is placed as if they were its own.
pub(crate) fn unplaced_volumes<'a>(
    draft: &Draft<'a>,
    owner: &'a Service,
) -> Vec<(&'a Service, VolumeName)> {
    let mut volumes = Vec::new();
    for sidecar in draft.state.sidecars_of(owner) {
        volumes.extend(tied_volumes(draft, sidecar).map(|it| (&**sidecar, it.name)));
    }
    if volumes.is_empty() || !has_single_task(owner) {
        return Vec::new();
    }

    // An owner with a primary has no choice.
    if tied_volumes(draft, owner).any(|it| draft.primary(&it.name).is_some()) {
        return Vec::new();
    }
    volumes.retain(|(_, name)| draft.primary(name).is_none());
    volumes
}

/// Returns a sidecar that cannot run on the node. If no node suits the owner and all its sidecars,
/// there is none: then the owner runs, and the sidecar shows why it waits.
fn excluded_sidecar<'a>(
    draft: &Draft<'a>,
    owner: &'a Service,
    node: NodeId,
) -> Option<&'a Service> {
    let mut sidecars = draft.state.sidecars_of(owner).peekable();
    if sidecars.peek().is_none() || !has_single_task(owner) || has_own_data(draft, owner, node) {
        return None;
    }

    let node = draft.node(node)?;
    let excluded = sidecars.find(|it| !suits(draft, it, node))?;

    let suits_all = |node: &Node| {
        let mut sidecars = draft.state.sidecars_of(owner);
        filter::check_availability(node).is_ok()
            && suits(draft, owner, node)
            && sidecars.all(|it| suits(draft, it, node))
    };
    draft.nodes().any(suits_all).then_some(excluded)
}

/// Several tasks spread over the nodes, whatever their sidecars need.
fn has_single_task(owner: &Service) -> bool {
    !owner.spec.mode.is_per_node() && owner.spec.mode.slot_count() <= 1
}

/// Whether the node has data that the owner would leave behind. No sidecar is a reason for that.
fn has_own_data(draft: &Draft<'_>, owner: &Service, node: NodeId) -> bool {
    anonymous_volumes::nodes_by_slot(draft, owner).get(&FIRST_SLOT) == Some(&node)
}

/// Considers only what lasts: constraints and data.
fn suits(draft: &Draft<'_>, service: &Service, node: &Node) -> bool {
    let mut primaries = tied_volumes(draft, service).filter_map(|it| draft.primary(&it.name));
    filter::check_constraints(node, &service.spec.task).is_ok() && primaries.all(|it| it == node.id)
}

fn tied_volumes<'a>(
    draft: &Draft<'_>,
    service: &'a Service,
) -> impl Iterator<Item = TaskVolume<'a>> + use<'a> {
    let volumes = primaries::volumes(draft.state, service, &service.spec.task, FIRST_SLOT);
    volumes.into_iter().filter(|it| it.tie == Tie::Primary)
}
