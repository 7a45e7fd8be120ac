//! Drives `agent_core::offline` while an agent has no session.

use super::decide;
use crate::world::World;
use agent_core::lease::BootTime;
use agent_core::offline::OfflineRestarts;
use agent_core::worker::Input;
use common::NodeId;
use common::task::assignment::{Assignment, AssignmentSet, SlotTask};
use std::time::Duration;

fn now(world: &World) -> BootTime {
    BootTime(0) + Duration::from_millis(world.now)
}

pub(super) fn load(world: &mut World, node: NodeId) {
    let now = now(world);
    let machine = world.machine_mut(node);
    machine.agent.offline = OfflineRestarts::new(machine.stored_tasks.clone(), now);
}

/// Stores the assignments, and gives them to the worker.
pub(super) fn assign(world: &mut World, node: NodeId, set: AssignmentSet) {
    let machine = world.machine_mut(node);
    machine.agent.offline.assign(&set);
    machine.stored_tasks = machine.agent.offline.tasks().cloned().collect();

    decide(world, node, Input::Assignments(set));
}

pub(super) fn poll(world: &mut World, node: NodeId) {
    let now = now(world);
    let offline = &mut world.machine_mut(node).agent.offline;
    offline.session_lost(now);

    if offline.must_ask_others(now) {
        ask_others(world, node);
    }

    let agent = &mut world.machine_mut(node).agent;
    for input in agent.offline.poll(&agent.worker, now) {
        decide(world, node, input);
    }
}

fn ask_others(world: &mut World, node: NodeId) {
    let answers: Vec<SlotTask> = world
        .machines
        .values()
        .filter(|it| it.node != node && it.has_power() && world.reaches(node, it.node))
        .flat_map(|it| it.agent.offline.tasks())
        .map(Assignment::slot_task)
        .collect();

    let put = world.machine_mut(node).agent.offline.give_way(&answers);
    if !put.is_empty() {
        let remove = Vec::new();
        assign(world, node, AssignmentSet::Changes { put, remove });
    }
}
