//! The simulated watchdog of a machine. It works without the agent.

use crate::engine;
use crate::world::{SimEvent, World};
use agent_core::container::ContainerId;
use agent_core::lease::{BootTime, LeaseStatus, Leases};
use agent_core::leased_state::LeasedState;
use agent_core::worker::Worker;
use common::{NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum delay of the watchdog.
const LATE_MS: u64 = 200;
/// The interval after which it checks again that all containers have stopped.
const REPEAT_MS: u64 = 150;

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    pub(crate) leases: Leases,
    registered: BTreeMap<ContainerId, (TaskId, LeasedState)>,
}

pub(crate) fn boot_time(now: u64) -> BootTime {
    BootTime::default() + Duration::from_millis(now)
}

impl Watchdog {
    fn ends_at(&self, id: &ContainerId) -> Option<u64> {
        Some(self.leases.of(id)?.ends().0 / 1_000_000)
    }

    /// Registers the containers that have got a lease, and drops those that have none any more.
    pub(crate) fn follow(&mut self, worker: &Worker) {
        self.leases.drop_ended(worker);
        self.registered.retain(|id, _| self.leases.of(id).is_some());
        if self.registered.len() == self.leases.lengths().len() {
            return;
        }

        for task in worker.assignments().map(|it| it.task) {
            if let Some(id) = worker.container(task)
                && self.leases.of(id).is_some()
            {
                self.registered
                    .entry(id.clone())
                    .or_insert((task, LeasedState::Running));
            }
        }
    }

    pub(crate) fn started(&mut self, id: &ContainerId) {
        if let Some((_, standing @ LeasedState::Starting)) = self.registered.get_mut(id) {
            *standing = LeasedState::Running;
        }
    }

    pub(crate) fn standing(&self, id: &ContainerId) -> Option<LeasedState> {
        self.registered.get(id).map(|(_, standing)| *standing)
    }
}

pub(crate) fn granted(world: &mut World, node: NodeId, sent: u64) {
    let machine = world.machine_mut(node);
    machine
        .watchdog
        .leases
        .renew(machine.agent.worker(), boot_time(sent));
    machine.watchdog.follow(machine.agent.worker());
    watch(world, node);
}

/// Returns whether the agent may start the container.
pub(crate) fn register(world: &mut World, node: NodeId, task: TaskId, id: &ContainerId) -> bool {
    let now = boot_time(world.now);
    let machine = world.machine_mut(node);
    let Some(length) = machine
        .agent
        .worker()
        .assignment(task)
        .and_then(|it| it.lease_length())
    else {
        return true;
    };

    let watchdog = &mut machine.watchdog;
    watchdog
        .registered
        .insert(id.clone(), (task, LeasedState::Starting));
    let lease = watchdog.leases.add(id, length);

    watch(world, node);
    lease.status(now) == LeaseStatus::MayStart
}

fn watch(world: &mut World, node: NodeId) {
    let watchdog = &world.machine(node).watchdog;
    let ends: BTreeSet<u64> = watchdog
        .registered
        .keys()
        .filter_map(|it| watchdog.ends_at(it))
        .collect();

    for ends_at in ends {
        let delay = ends_at.saturating_sub(world.now) + world.between(0, LATE_MS);
        world.after(delay, SimEvent::Watchdog { node });
    }
}

/// When the lease has expired: kills running containers and removes those that may still start.
pub(crate) fn check(world: &mut World, node: NodeId) {
    let machine = world.machine(node);
    if !machine.has_power() {
        return;
    }
    let mut registered = machine.watchdog.registered.clone();
    registered.retain(|id, _| {
        machine
            .watchdog
            .ends_at(id)
            .is_some_and(|it| it <= world.now)
    });

    let mut found_any = false;
    for (id, (task, standing)) in registered {
        let ended = match standing {
            LeasedState::Starting => {
                engine::prevent_start(world, node, task, &id);
                LeasedState::StartPrevented
            }
            LeasedState::Running => {
                engine::kill(world, node, task, &id);
                LeasedState::KilledByWatchdog
            }
            LeasedState::KilledByWatchdog | LeasedState::StartPrevented => continue,
        };
        world
            .machine_mut(node)
            .watchdog
            .registered
            .insert(id, (task, ended));
        found_any = true;
    }
    if found_any {
        world.after(REPEAT_MS, SimEvent::Watchdog { node });
    }
}
