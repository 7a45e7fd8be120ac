//! Hard placement conditions: whether a node can run a task, and if not, why.

use super::candidate::Candidate;
use super::exclusive;
use crate::planner::draft::Draft;
use crate::planner::orchestrator::slot;
use crate::planner::pending_reason::Refusal;
use crate::state::{State, primaries};
use common::Timestamp;
use common::node::{Availability, Node, NodeState};
use common::service::{Service, TaskSpec};
use common::task::Slot;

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
    if let Some(refusal) = &candidate.sidecar_refusal {
        return Err(Refusal::clone(refusal));
    }

    if let Some(shortage) = candidate.free().shortage_for(spec.reservations) {
        return Err(Refusal::Resources {
            shortage,
            free: candidate.free(),
        });
    }
    exclusive::check_generic(&candidate.generic_free, spec)?;
    exclusive::check_ports(&candidate.host_ports, spec)?;
    if candidate.is_name_taken {
        return Err(Refusal::NameTaken);
    }
    if let Some(max) = spec.replicas_max_per_node
        && candidate.service_tasks >= max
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
    let state = draft.state;
    let depends_on_node = state.needs_own_block(spec);

    for candidate in candidates {
        let checked = state.check_addresses(spec, candidate.node);
        if checked.is_ok() && !depends_on_node {
            return;
        }
        candidate.address_error = checked.err().map(Box::new);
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
    for constraint in &spec.constraints {
        if !constraint.matches(&node.attributes()) {
            return Err(Refusal::Constraint(constraint.clone()));
        }
    }

    let mut requests = spec.container.kernel.device_requests.iter();
    if requests.any(|it| it.lacks_gpu(&node.description.engine.gpu_drivers)) {
        return Err(Refusal::WithoutGpu);
    }

    for (name, _) in spec.node_networks() {
        if !node.description.engine.networks.contains(name) {
            return Err(Refusal::WithoutNetwork(name.clone()));
        }
    }
    Ok(())
}

/// Whether a global service should have a task on the node. That includes nodes that are down: they
/// keep their task.
pub(crate) fn may_have_global(state: &State, node: &Node, service: &Service) -> bool {
    let is_available = match node.spec.availability {
        Availability::Active => true,
        // A first task would wait there, and so a deployment or a job would never end.
        Availability::Pause => has_slot(state, service, Slot::Node(node.id)),
        Availability::Drain => false,
    };

    is_available
        && check_constraints(node, &service.spec.task).is_ok()
        && primaries::allows_global_task(state, service, node.id)
}

fn has_slot(state: &State, service: &Service, slot: Slot) -> bool {
    let mut tasks = state.tasks_of(service.id);
    tasks.any(|it| it.slot == slot && slot::occupies_slot(service, it))
}
