//! At-most-one services: a slot's next task starts only after the previous one has certainly
//! stopped.
//!
//! The node stops an at-most-one task when its lease expires, even without a connection to the
//! managers. So the replacement waits until the node reports the end of the previous task. If the
//! node is down, it waits until the node's last lease has expired.

use crate::planner::dependencies::removing_services;
use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::state::addresses::fixed_addresses;
use common::node::Node;
use common::service::{Service, TaskSpec};
use common::task::lease::{LEASE, LEASE_WITH_MARGIN};
use common::task::{DesiredState, Slot, Task, TaskState};
use common::{TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Until when the record of an ended task must be kept, because its replacement has to wait for it.
pub(crate) fn keep_until(draft: &Draft<'_>, task: &Task) -> Option<Timestamp> {
    if !draft.spec(task)?.at_most_one {
        return None;
    }
    end(draft, task).filter(|at| *at > draft.now.at)
}

/// Keeps the tasks that may start. The others wait for a previous task to stop.
pub(crate) fn hold_back(
    draft: &mut Draft<'_>,
    service: &Service,
    tasks: &mut Vec<TaskId>,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    let mut started = BTreeSet::<Slot>::new();
    tasks.retain(|id| {
        let Some(task) = draft.task(*id) else {
            return true;
        };
        // A prepared task does not start yet.
        if task.desired == DesiredState::Ready {
            return true;
        }

        let slot = task.slot;
        match start_delay(draft, service, task) {
            Some(why) => {
                draft.wake_for_retry(&why);
                waiting.insert(*id, why);
                false
            }
            // Only one task of the slot starts in this plan.
            None => started.insert(slot),
        }
    });
}

/// Returns why a task must not start yet. Of several earlier tasks, the reason names the one that
/// may run longest.
pub(crate) fn start_delay(
    draft: &Draft<'_>,
    service: &Service,
    task: &Task,
) -> Option<PendingReason> {
    let spec = service.task_spec(task.template);
    let wait_for = |previous: &Task, until: Option<Timestamp>| {
        let node = previous.placement.node().and_then(|id| draft.node(id));
        PendingReason::PreviousTask {
            node: node.map(|it| it.name.clone()),
            until,
        }
    };

    if let Some(previous) = running_migration(draft, service, task) {
        return Some(wait_for(previous, None));
    }
    if !spec.at_most_one {
        let holder = address_holder(draft, spec, task)?;
        return Some(wait_for(holder, None));
    }

    let of_slot = draft
        .tasks_of(service.id)
        .filter(|it| it.slot == task.slot && it.id != task.id);
    let of_removed = removing_services(draft.state)
        .filter(|removed| is_same_service(removed, service, spec))
        .flat_map(|removed| draft.tasks_of(removed.id));

    // A task without a known end may run longest.
    let (last, until) = of_slot
        .chain(of_removed)
        .map(|previous| (previous, end(draft, previous)))
        .filter(|(_, end)| end.is_none_or(|at| at > draft.now.at))
        .max_by_key(|(_, end)| (end.is_none(), *end))?;
    Some(wait_for(last, until))
}

/// Returns another task that may still use one of the task's fixed addresses, or its name.
fn address_holder<'a>(draft: &'a Draft<'_>, spec: &TaskSpec, task: &Task) -> Option<&'a Task> {
    let on_cluster_networks = fixed_addresses(spec)
        .flat_map(|(network, address)| draft.state.tasks_with_address(network, address));

    // The managers allocate neither the addresses of a node's network nor names, so only the
    // service counts.
    let mut of_service = Vec::new();
    if spec.has_fixed_address_on_node_network() || spec.container.name.is_some() {
        of_service.extend(draft.tasks_of(task.service).map(|it| it.id));
    }

    on_cluster_networks
        .chain(of_service)
        .filter(|id| *id != task.id)
        .filter_map(|id| draft.task(id))
        .find(|it| it.desired != DesiredState::Ready && draft.may_run(it))
}

/// Whether `service` is an at-most-one service that was `removed` and created again. That counts
/// even with a new name, if it writes to the same storage.
fn is_same_service(removed: &Service, service: &Service, spec: &TaskSpec) -> bool {
    if !removed.spec.task.at_most_one || removed.id == service.id {
        return false;
    }

    let mut storage = removed.spec.task.written_shared_storage();
    removed.spec.name == service.spec.name
        || storage.any(|theirs| spec.written_shared_storage().any(|own| own == theirs))
}

/// Returns an earlier migration that has not ended, even of a removed stack, if the task is one.
/// A migration has no lease, so only its node can report its end.
fn running_migration<'a>(draft: &'a Draft<'_>, service: &Service, task: &Task) -> Option<&'a Task> {
    if !service.spec.is_update_hook() {
        return None;
    }

    let migrations = draft
        .state
        .services()
        .filter(|it| it.spec.name == service.spec.name);
    let mut others = migrations
        .flat_map(|it| draft.tasks_of(it.id))
        .filter(|it| it.id != task.id);
    others.find(|it| it.placement.node().is_some() && !it.status.state.is_terminal())
}

/// Returns when a task no longer runs: in the past if it has ended, or when the node's leases have
/// expired. `None` means that only a report can tell, because the node is up or the task runs
/// without a lease.
pub(super) fn end(draft: &Draft<'_>, task: &Task) -> Option<Timestamp> {
    let Some(node) = task.placement.node() else {
        return Some(Timestamp::default());
    };

    let leases_end = draft.reported.leases_expire_at(node, LEASE);
    if task.status.state == TaskState::Orphaned {
        return Some(leases_end.max(task.status.since.at + LEASE_WITH_MARGIN));
    }
    if task.status.state.is_terminal() {
        return Some(Timestamp::default());
    }

    // The state must already show the node as down, not only this plan. Until the change is
    // applied, the node may come back and get a new lease.
    let is_down = |it: &Node| it.status.state.is_down();
    let stored_is_down = draft.state.node(node).is_some_and(|it| is_down(it));
    let needs_lease = draft.spec(task).is_some_and(|it| it.at_most_one);
    if stored_is_down && draft.node(node).is_some_and(is_down) && needs_lease {
        return Some(leases_end);
    }
    None
}
