//! Checks on agents: engine operations, reports, and acknowledged reports.

use super::{Rule, Violation};
use crate::machine::Membership;
use crate::world::World;
use agent_core::container::Operation;
use agent_core::lease::LeaseStatus;
use agent_core::reports::TaskReport;
use common::task::Failure;
use common::task::assignment::Assignment;
use common::{NodeId, TaskId};
use std::collections::BTreeMap;

/// Checks an operation when the agent requests it.
pub(crate) fn violations(
    world: &World,
    node: NodeId,
    task: TaskId,
    operation: &Operation,
) -> Option<Violation> {
    match operation {
        Operation::Create(assignment) => creates_unlisted(world, node, task)
            .or_else(|| creates_again(node, assignment))
            .or_else(|| has_wrong_image(world, assignment)),
        Operation::Remove(_) if is_from_before_restore(world, task) => None,
        Operation::Stop(_) | Operation::Remove(_) => stops_needed_task(world, node, task),
        Operation::StopQuickly(_) => kills_with_lease(world, node, task),
        Operation::Restart(_) => restarts_wrongly(world, node, task),
        Operation::Pull(_) | Operation::Start(_) => None,
    }
}

fn creates_unlisted(world: &World, node: NodeId, task: TaskId) -> Option<Violation> {
    // After a restore of the cluster, a node can get a task whose container it has just removed.
    let machine = world.machine(node);
    let exists = machine.engine.containers().any(|(it, _)| it == task);

    let why = match machine.agent.listed() {
        None => "without a list",
        Some(listed) if listed.contains(&task) && exists => "but the list contains one",
        Some(_) => return None,
    };
    let detail = format!("{node} creates a container of {task} {why}");
    Some(Violation {
        rule: Rule::ListBeforeCreate,
        detail,
    })
}

/// An agent that has restarted knows from the assignment that a task has run, also if a user has
/// removed its container meanwhile.
fn creates_again(node: NodeId, assignment: &Assignment) -> Option<Violation> {
    assignment.was_running.then(|| Violation {
        rule: Rule::StartedOnce,
        detail: format!("{node} creates {} again, which has run", assignment.task),
    })
}

/// The spec of a task never changes, even if the service is updated.
fn has_wrong_image(world: &World, assignment: &Assignment) -> Option<Violation> {
    let state = world.log.state();
    let task = state.task(assignment.task)?;
    let expected = &state.task_spec(task)?.container.image;
    let given = &assignment.spec.container.image;
    (given != expected).then(|| {
        let detail = format!("{} has the image {given}, not {expected}", task.id);
        Violation {
            rule: Rule::MatchingSpec,
            detail,
        }
    })
}

/// Whether the task's container is from the time that a restore has undone. Its node may remove it
/// just when the task is placed a second time.
fn is_from_before_restore(world: &World, task: TaskId) -> bool {
    world.unplaced_by_restore.contains(&task) && !world.attempts.contains_key(&task)
}

/// An agent must not stop a task that should run. The desired state of a task only advances towards
/// its removal, and agents receive it after the commit, so the committed state is never behind.
fn stops_needed_task(world: &World, node: NodeId, id: TaskId) -> Option<Violation> {
    let task = world.log.state().task(id)?;
    let has_ended = world.machine(node).agent.has_ended(id);
    let is_needed = task.is_live() && !has_ended && task.placement.node() == Some(node);
    (is_needed && world.machine(node).membership != Membership::Removed).then(|| {
        let detail = format!("{node} stops {id}, which is {}", task.status.state);
        Violation {
            rule: Rule::StopsOnlyUnneeded,
            detail,
        }
    })
}

/// Neither a job nor an at-most-one task is restarted. A restart that has had no answer may be
/// repeated after a leader is back.
fn restarts_wrongly(world: &World, node: NodeId, task: TaskId) -> Option<Violation> {
    let state = world.log.state();
    let service = state.task(task).and_then(|it| state.service(it.service));

    let is_wrong =
        world.at_most_one.contains_key(&task) || service.is_some_and(|it| it.spec.mode.is_job());
    is_wrong.then(|| Violation {
        rule: Rule::StartedOnce,
        detail: format!("{node} restarts {task}"),
    })
}

fn kills_with_lease(world: &World, node: NodeId, task: TaskId) -> Option<Violation> {
    let machine = world.machine(node);
    let statuses = machine.watchdog.leases.statuses(
        machine.agent.worker(),
        crate::watchdog::boot_time(world.now),
    );
    (statuses.get(&task) != Some(&LeaseStatus::Expired)).then(|| {
        let detail = format!("{node} kills {task}, but has a lease");
        Violation {
            rule: Rule::StopsOnlyUnneeded,
            detail,
        }
    })
}

/// Checks at-most-one tasks on all machines, including those without contact to the leader.
pub(crate) fn runs_twice(world: &World, node: NodeId, task: TaskId) -> Option<Violation> {
    let slot = world.at_most_one.get(&task)?;
    let running = world.machines.values().flat_map(|it| {
        let on = it.node;
        it.engine.running().map(move |task| (on, task))
    });
    let is_duplicate =
        |it: &(NodeId, TaskId)| it.1 != task && world.at_most_one.get(&it.1) == Some(slot);
    let (other_node, other) = running.into_iter().find(is_duplicate)?;
    let detail = format!("{task} on {node} and {other} on {other_node} are both {slot:?}");
    Some(Violation {
        rule: Rule::AtMostOne,
        detail,
    })
}

/// A container of this task has just started. A second start is allowed only if a user has removed
/// the first container and the agent has restarted since: then it cannot know about the first.
pub(crate) fn started(world: &World, node: NodeId, task: TaskId) -> Option<Violation> {
    let earlier = world.attempts.get(&task)?;
    let is_same_agent = earlier.life == Some(world.machine(node).agent.life());
    (is_same_agent || !earlier.is_removed_by_hand).then(|| {
        let detail = format!("{task} runs on {node} and ran on {} before", earlier.node);
        Violation {
            rule: Rule::StartedOnce,
            detail,
        }
    })
}

/// A task that an agent reports as ended must not have a running container.
pub(crate) fn reported_end(world: &World, node: NodeId, report: &TaskReport) -> Option<Violation> {
    let TaskReport { task, observation } = report;
    let mut containers = world.machine(node).engine.containers();
    let (_, container) = containers.find(|(id, _)| id == task)?;
    let is_wrong = observation.failure == Some(Failure::ContainerGone)
        || observation.state.is_terminal() && container.phase.is_running();
    is_wrong.then(|| {
        let state = observation.state;
        let phase = container.phase.clone();
        let detail = format!("{node} reports {state} for {task}, but its container is {phase:?}");
        Violation {
            rule: Rule::EndedTasksStopped,
            detail,
        }
    })
}

/// Acknowledged reports must be in the state, unless the task has been removed.
pub(crate) fn acknowledged(
    world: &World,
    reports: impl Iterator<Item = TaskReport>,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    for TaskReport { task, observation } in reports {
        let Some(known) = world.log.state().task(task) else {
            continue;
        };
        let reported = observation.state;
        let persisted = known.status.state;
        if reported.is_persisted() && persisted < reported && !persisted.is_terminal() {
            let detail =
                format!("{task}: {reported} was acknowledged, but the state is {persisted}");
            violations.push(Violation {
                rule: Rule::AcknowledgedIsCommitted,
                detail,
            });
        }
    }
    violations
}

/// A task must not have containers on two machines.
pub(crate) fn duplicate_containers(world: &World) -> Option<Violation> {
    let mut seen: BTreeMap<TaskId, NodeId> = BTreeMap::new();
    for machine in world.machines.values() {
        for (task, _) in machine.engine.containers() {
            if let Some(other) = seen.insert(task, machine.node) {
                let detail = format!("{task} has containers on {other} and {}", machine.node);
                return Some(Violation {
                    rule: Rule::OneContainer,
                    detail,
                });
            }
        }
    }
    None
}
