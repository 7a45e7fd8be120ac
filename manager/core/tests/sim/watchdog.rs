//! The simulated at-most-one watchdog of a machine. It works without the agent.

use crate::engine;
use crate::world::{SimEvent, World};
use agent_core::container::ContainerId;
use agent_core::lease::{BootTime, Lease, LeaseStatus};
use agent_core::leased_state::LeasedState;
use common::{NodeId, TaskId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum delay of the watchdog.
const LATE_MS: u64 = 200;
/// The interval after which it checks again that all containers have stopped.
const REPEAT_MS: u64 = 150;

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    lease: Lease,
    registered: BTreeMap<ContainerId, (TaskId, LeasedState)>,
}

fn boot_time(now: u64) -> BootTime {
    BootTime::default() + Duration::from_millis(now)
}

impl Watchdog {
    pub(crate) fn lease_status(&self, now: u64) -> LeaseStatus {
        self.lease.lease_status(boot_time(now))
    }

    fn ends_at(&self) -> u64 {
        self.lease.ends().0 / 1_000_000
    }

    pub(crate) fn clear(&mut self, may_run: impl Fn(&ContainerId) -> bool) {
        self.registered.retain(|id, _| may_run(id));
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
    world
        .machine_mut(node)
        .watchdog
        .lease
        .renew(boot_time(sent));
    watch(world, node);
}

/// Returns whether the agent may start the container.
pub(crate) fn register(world: &mut World, node: NodeId, task: TaskId, id: &ContainerId) -> bool {
    let now = world.now;
    let watchdog = &mut world.machine_mut(node).watchdog;
    watchdog
        .registered
        .insert(id.clone(), (task, LeasedState::Starting));
    let may_start = watchdog.lease_status(now) == LeaseStatus::MayStart;
    watch(world, node);
    may_start
}

fn watch(world: &mut World, node: NodeId) {
    let late = world.between(0, LATE_MS);
    let ends_at = world.machine(node).watchdog.ends_at();
    let delay = ends_at.saturating_sub(world.now) + late;
    world.after(delay, SimEvent::Watchdog { node });
}

/// When the lease has expired: kills running containers and removes those that may still start.
pub(crate) fn check(world: &mut World, node: NodeId) {
    let machine = world.machine(node);
    if !machine.has_power() || world.now < machine.watchdog.ends_at() {
        return;
    }
    let registered = machine.watchdog.registered.clone();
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
