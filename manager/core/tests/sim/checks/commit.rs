//! Checks after every commit.

use super::{Rule, Violation};
use crate::bootstrap;
use crate::invariants;
use crate::log::Log;
use crate::machine::Machine;
use crate::world::World;
use common::NodeId;
use common::task::{Task, TaskState};
use manager_core::state::State;
use manager_core::state::change::Batch;
use std::collections::BTreeMap;

pub(crate) fn violations(
    before: &State,
    log: &Log,
    machines: &BTreeMap<NodeId, Machine>,
) -> Vec<Violation> {
    let after = log.state();
    let broken = invariants::violations(after);
    let mut violations: Vec<Violation> = broken
        .into_iter()
        .map(|detail| Violation {
            rule: Rule::InvariantsHold,
            detail,
        })
        .collect();
    for old in before.tasks() {
        violations.extend(match after.task(old.id) {
            Some(new) => moved_backward(old, new),
            None => removed_while_running(old, after, machines),
        });
    }
    if after.clock().at < before.clock().at {
        let detail = "the cluster time decreased".to_owned();
        violations.push(Violation {
            rule: Rule::StatesOnlyAdvance,
            detail,
        });
    }
    if log.follower() != after {
        let detail = difference(log.follower(), after);
        violations.push(Violation {
            rule: Rule::ManagersAgree,
            detail,
        });
    }
    violations
}

/// An older manager would stop at a change that it cannot decode.
pub(crate) fn unsupported_changes(world: &World, batch: &Batch) -> Option<Violation> {
    let needed = batch.changes.iter().map(bootstrap::level_of).max()?;
    let old = world
        .managers
        .iter()
        .find(|it| world.machine(**it).feature_level < needed)?;
    Some(Violation {
        rule: Rule::ManagersCanApply,
        detail: format!("{old} is below level {needed}"),
    })
}

fn moved_backward(old: &Task, new: &Task) -> Option<Violation> {
    let states = (old.status.state, new.status.state);
    let moved_back = states.1 < states.0 || old.status.state.is_terminal() && states.0 != states.1;
    let lowered = new.desired < old.desired;
    let changed_node = old.placement.node().is_some() && old.placement != new.placement;
    (moved_back || lowered || changed_node).then(|| {
        let detail = format!("{} went back: {old:?} became {new:?}", new.id);
        Violation {
            rule: Rule::StatesOnlyAdvance,
            detail,
        }
    })
}

/// A task must not be removed from the state while it runs on a member of the cluster.
fn removed_while_running(
    old: &Task,
    after: &State,
    machines: &BTreeMap<NodeId, Machine>,
) -> Option<Violation> {
    let node = old
        .placement
        .node()
        .filter(|it| after.node(*it).is_some())?;
    let runs = machines.get(&node)?.engine.running().any(|it| it == old.id);
    runs.then(|| {
        let detail = format!("{} runs on {node}", old.id);
        Violation {
            rule: Rule::NoRunningTaskRemoved,
            detail,
        }
    })
}

fn difference(a: &State, b: &State) -> String {
    for service in b.services() {
        let other = a.service(service.id);
        if other != Some(service) {
            return format!("{service:?} is {other:?} on the other manager");
        }
    }
    for task in b.tasks() {
        let other = a.task(task.id);
        if other != Some(task) {
            return format!("{task:?} is {other:?} on the other manager");
        }
    }
    for node in b.nodes() {
        let other = a.node(node.id);
        if other != Some(node) {
            return format!("{node:?} is {other:?} on the other manager");
        }
    }
    let unplaced = b
        .unplaced()
        .map(|it| it.status.state)
        .collect::<Vec<TaskState>>();
    format!(
        "clocks {:?} and {:?}, unplaced {unplaced:?}",
        a.clock(),
        b.clock()
    )
}
