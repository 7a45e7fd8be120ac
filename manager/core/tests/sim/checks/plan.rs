//! Checks on proposals of a leader, based on its state and the messages it has received.

use super::{Rule, Violation, data, failover, order, update};
use crate::invariants;
use crate::leader::{DeliveredInputs, LeaderProcess};
use crate::world::LastLeader;
use common::container::ImageShare;
use common::node::resources::Resources;
use common::node::{Availability, NodeState};
use common::service::update::UpdateOrder;
use common::task::{DesiredState, Failure, Slot, Task, TaskState};
use common::{NodeId, Timestamp, Version};
use manager_core::state::change::{Batch, Change};
use manager_core::state::{State, primaries};

/// The minimum time without contact before a node may count as down.
const TIMEOUT_MIN_MS: u64 = 2_000;
/// The same if several other nodes report that it does not respond.
const CONFIRMED_TIMEOUT_MIN_MS: u64 = 666;
/// The same if the node has not connected to this leader yet.
const RECONNECT_MIN_MS: u64 = 5_000;

pub(crate) fn violations(leading: &LeaderProcess, batch: &Batch, now: u64) -> Vec<Violation> {
    let before = leading.core.state();
    let known = &leading.known;
    let mut found = Vec::new();
    let mut report_violation = |rule, detail| found.push(Violation { rule, detail });
    if known.proposals_under_way > 0 {
        report_violation(
            Rule::OneProposal,
            "another proposal is in progress".to_owned(),
        );
    }
    if before.version() < known.committed {
        report_violation(
            Rule::NoOldState,
            format!("{} after {}", before.version(), known.committed),
        );
    }
    if batch.stamp.at <= before.clock().at {
        report_violation(
            Rule::StampsIncrease,
            format!("{:?} after {:?}", batch.stamp.at, before.clock().at),
        );
    }
    let mut after = (**before).clone();
    let applied = after.apply(Version(before.version().0 + 1), batch);
    for (position, conflict) in applied.refused {
        let change = &batch.changes[position];
        report_violation(Rule::ChangesAccepted, format!("{change:?}: {conflict}"));
    }
    for detail in invariants::violations(&after) {
        report_violation(Rule::InvariantsHold, format!("after a plan: {detail}"));
    }

    // A plan that drains a node, after its volumes have moved, leaves the tasks to the next.
    let is_drained_now = |task: &Task| {
        let availability =
            |state: &State| Some(state.node(task.placement.node()?)?.spec.availability);
        availability(before) != availability(&after)
    };
    if known.events_under_way == 0 {
        let tasks = after.tasks().filter(|it| !is_drained_now(it));
        found.extend(tasks.filter_map(|it| stranded(it, before, &after)));
    }
    found.extend(update::violations(leading, batch, &after));
    found.extend(order::violations(before, batch, &after));
    found.extend(failover::violations(before, batch, &after));
    for change in &batch.changes {
        if let Some(task) = placed(change, &after) {
            if !is_drained_now(task) {
                found.extend(misplaced(task, &after, batch.stamp.at));
            }
            found.extend(separated_from_data(task, before));
            found.extend(order::too_early(task, before, &after));
            found.extend(second_image_pull(task, &after, known));
            found.extend(repeated_image_pull(task, &after, known));
        }
        if let Change::SetNodeState { node, state, .. } = change
            && state.is_without_heartbeats()
        {
            found.extend(down_too_early(*node, known, now));
        }
    }
    found
}

fn placed<'a>(change: &Change, after: &'a State) -> Option<&'a Task> {
    let id = if let Change::CreateTask(task) = change {
        task.id
    } else if let Change::PlaceTask { task, .. } = change {
        *task
    } else {
        return None;
    };
    after
        .task(id)
        .map(|it| &**it)
        .filter(|it| it.placement.node().is_some())
}

/// All tasks must leave a node immediately when it fails alone, is drained, or is removed. One
/// that depends on a database follows it in the plan after its failover.
fn stranded(task: &Task, before: &State, after: &State) -> Option<Violation> {
    let id = task.placement.node().filter(|_| task.is_live())?;
    let service = after.service(task.service)?;
    let why = match after.node(id) {
        None => "is not a member",
        // A migration that has started may be half done.
        Some(_) if service.spec.is_update_hook() => return None,
        Some(node) if node.spec.availability == Availability::Drain => "is drained",
        Some(node)
            if node.status.state.is_down()
                && failover::wait_on(node, service, task).is_none()
                && !service.spec.mode.is_per_node()
                && !depends_on_data_on(task, before, id)
                && (task.desired < DesiredState::Running
                    || !data::has_primary_on(after, task, id)) =>
        {
            "is down"
        }
        Some(_) => return None,
    };
    let detail = format!("{} is {} on {id}, which {why}", task.id, task.status.state);
    Some(Violation {
        rule: Rule::NoStrandedTasks,
        detail,
    })
}

/// Whether the task would be of no use on another node.
fn needs_node(task: &Task, state: &State, node: NodeId) -> bool {
    task.slot == Slot::Node(node)
        || data::has_primary_on(state, task, node)
        || depends_on_data_on(task, state, node)
}

fn depends_on_data_on(task: &Task, state: &State, node: NodeId) -> bool {
    let service = state.service(task.service);
    service
        .iter()
        .flat_map(|it| &it.spec.depends_on)
        .filter_map(|it| state.service_named(it.service.as_str()))
        .flat_map(|it| primaries::volumes_of_service(state, it))
        .any(|it| state.primary(&it.name) == Some(node))
}

fn misplaced(task: &Task, after: &State, now: Timestamp) -> Option<Violation> {
    let id = task.placement.node()?;
    let node = after.node(id)?;
    let used = reserved(after, id);
    let total = node.description.resources;
    let own = after.task_spec(task)?.reservations;
    let why = match (&node.status.state, node.spec.availability) {
        (NodeState::Down(_) | NodeState::Joining, _) => "is not ready",
        (_, Availability::Drain | Availability::Pause) => "accepts no tasks",
        (NodeState::Ready, _)
            if now < node.status.schedulable_at && !needs_node(task, after, id) =>
        {
            "has just returned"
        }
        (NodeState::Ready, _) if own != Resources::NONE && total.shortage_for(used).is_some() => {
            "is full"
        }
        (NodeState::Ready, Availability::Active) => return None,
    };
    let detail = format!("{} was placed on {id}, which {why}", task.id);
    Some(Violation {
        rule: Rule::ValidPlacement,
        detail,
    })
}

/// A task must run where its volume is. Elsewhere it would start with an empty volume.
fn separated_from_data(task: &Task, before: &State) -> Option<Violation> {
    let node = task.placement.node()?;
    let primary = data::primary(before, task)?;
    (node != primary).then(|| {
        let detail = format!(
            "{} was placed on {node}, and its data is on {primary}",
            task.id
        );
        Violation {
            rule: Rule::PlacedWithVolume,
            detail,
        }
    })
}

fn reserved(state: &State, node: NodeId) -> Resources {
    let live = state
        .tasks_on(node)
        .filter(|it| it.is_live() && !frees_resources(state, it));
    live.filter_map(|it| state.task_spec(it))
        .fold(Resources::NONE, |sum, it| {
            sum.saturating_add(it.reservations)
        })
}

/// With stop-first, the replacement gets the resources of the old task.
fn frees_resources(state: &State, task: &Task) -> bool {
    let Some(service) = state.service(task.service) else {
        return false;
    };
    let replacement = update::replacement(state, task);
    update::policy(service).order == UpdateOrder::StopFirst
        && replacement.is_some_and(|it| it.desired == DesiredState::Ready)
}

/// On a node that cannot copy the image, only one task of a service may try to pull it.
fn second_image_pull(task: &Task, after: &State, known: &DeliveredInputs) -> Option<Violation> {
    let node = task.placement.node()?;
    let image = after.task_spec(task)?.container.image.full();
    let has_same_image = |it: &Task| {
        let own = after.task_spec(it).map(|it| it.container.image.full());
        it.service == task.service && own == Some(image)
    };
    let can_copy = after.task_spec(task)?.container.image_share != ImageShare::Never
        && known.images.values().any(|it| it.contains(image));
    if known.images.get(&node)?.contains(image) || can_copy {
        return None;
    }
    let should_run = |it: &&&Task| it.desired <= DesiredState::Running && has_same_image(it);
    let on_node: Vec<&Task> = after.tasks_on(node).map(|it| &**it).collect();
    let is_pulled = on_node
        .iter()
        .any(|it| has_same_image(it) && it.status.state == TaskState::Running);
    let trying = on_node
        .iter()
        .filter(should_run)
        .filter(|it| it.status.state < TaskState::Running);
    (!is_pulled && trying.count() > 1).then(|| {
        let detail = format!(
            "{} is the second task on {node}, which has no {image}",
            task.id
        );
        Violation {
            rule: Rule::OneImagePull,
            detail,
        }
    })
}

/// A node that could not get the image gets no more tasks with it, until it reports the image, can
/// copy it from another node, or the service is updated.
fn repeated_image_pull(task: &Task, after: &State, known: &DeliveredInputs) -> Option<Violation> {
    let node = task.placement.node()?;
    let container = &after.task_spec(task)?.container;
    let image = container.image.full();
    let updated = after
        .service(task.service)?
        .update
        .as_ref()
        .map(|it| it.started.at);
    let rejected = after.tasks_on(node).find(|it| {
        let failure = it.status.failure.as_ref();
        let own = after.task_spec(it).map(|it| it.container.image.full());
        it.service == task.service
            && own == Some(image)
            && updated.is_none_or(|updated| it.created.at >= updated)
            && matches!(failure, Some(Failure::NoSuchImage { .. }))
    })?;
    let can_copy = container.image_share != ImageShare::Never;
    let mut images = known
        .images
        .iter()
        .filter(|(it, _)| can_copy || **it == node);
    let has_image = images.any(|(_, it)| it.contains(image));
    (!has_image).then(|| {
        let detail = format!("{node} gets {} after it rejected {}", task.id, rejected.id);
        Violation {
            rule: Rule::OneImagePull,
            detail,
        }
    })
}

fn down_too_early(node: NodeId, known: &DeliveredInputs, now: u64) -> Option<Violation> {
    let is_confirmed = known.confirmed_unreachable.contains(&node);
    let timeout = if is_confirmed {
        CONFIRMED_TIMEOUT_MIN_MS
    } else {
        TIMEOUT_MIN_MS
    };
    let (since, min) = match (known.last_contact.get(&node), known.previous_leader) {
        (Some(at), _) => (*at, timeout),
        (None, LastLeader::Silent { node: previous, at }) if previous == node => (at, timeout),
        (None, LastLeader::Silent { .. } | LastLeader::HandedOver { .. } | LastLeader::None) => {
            (known.since, RECONNECT_MIN_MS)
        }
    };
    let elapsed = now - since;
    (elapsed < min).then(|| {
        let detail = format!("{node} had contact {elapsed} ms ago");
        Violation {
            rule: Rule::NoFalseDown,
            detail,
        }
    })
}
