//! Faults of several nodes at once: at random among the other faults, and one after another in a
//! cluster that has settled, where the right outcome is known exactly.

use crate::bootstrap::{MANAGERS, STEADY_NODE};
use crate::checks::{self, Rule};
use crate::faults;
use crate::machine::Membership;
use crate::world::{SimEvent, World};
use common::task::{DesiredState, Task};
use common::{NodeId, TaskId};

const SWITCH_REBOOT_MS: u64 = 30_000;
/// The ports of a switch do not get their link at the same moment.
const LINK_DELAY_MS_MAX: u64 = 8_000;
/// Longer than any wait before a failover.
const CALM_MS: u64 = 80_000;
/// Enough to replace or move all tasks, one after another.
const SLOW_MS: u64 = 300_000;

/// Schedules a switch reboot at a random time of the faults, in some of the runs.
pub(crate) fn plan_random_outage(world: &mut World) {
    if world.one_in(4) {
        let delay = world.between(5_000, 50_000);
        world.after(delay, SimEvent::SwitchReboot);
    }
}

pub(crate) fn reboot_switch(world: &mut World, length_ms: u64) {
    world.trace_line(|| format!("the switch reboots for {length_ms} ms"));

    for node in members(world) {
        world.machine_mut(node).is_cut = true;
        let delay = length_ms + world.rng.below(LINK_DELAY_MS_MAX);
        world.after(delay, SimEvent::LinkReturns { node });
    }
}

/// For a cluster that has reached its desired state.
pub(crate) fn run_in_settled_cluster(world: &mut World) {
    // At-most-one tasks lose their lease, and a task that fails or waits could change at any time.
    let keeps_running =
        |task: &&Task| task.ran.is_some() && !world.at_most_one.contains_key(&task.id);
    let tasks = world
        .log
        .state()
        .tasks()
        .map(|it| &**it)
        .filter(|it| it.is_live());
    let running: Vec<TaskId> = tasks.filter(keeps_running).map(|it| it.id).collect();
    let is_even = checks::failover::uneven_services(world).is_empty();

    reboot_switch(world, SWITCH_REBOOT_MS);
    world.run_for(SWITCH_REBOOT_MS + LINK_DELAY_MS_MAX + CALM_MS / 2);

    let state = world.log.state();
    let is_stopped = |id: &&TaskId| {
        state
            .task(**id)
            .is_none_or(|it| it.desired > DesiredState::Running)
    };
    if let Some(task) = running.iter().find(is_stopped).filter(|_| is_even) {
        world.report_violation(
            Rule::OutageWaits,
            format!("a switch reboot has replaced {task}"),
        );
    }

    world.run_for(CALM_MS);
    lose_two_machines(world);
}

fn lose_two_machines(world: &mut World) {
    let all = members(world);
    let has_all_managers = (1..=MANAGERS).all(|it| all.contains(&NodeId(it)));

    // The last manager may be one of them, if the other two keep the quorum.
    let may_go = |it: &&NodeId| it.0 > MANAGERS || it.0 == MANAGERS && has_all_managers;
    let candidates: Vec<NodeId> = all.iter().filter(may_go).copied().collect();
    let Some(lost) = candidates
        .first_chunk::<2>()
        .filter(|it| !it.contains(&STEADY_NODE))
    else {
        return;
    };

    world.trace_line(|| format!("{lost:?} lose their power together"));
    lost.iter().for_each(|it| faults::cut_power(world, *it));
    world.run_for(CALM_MS + SLOW_MS / 2);
    let stranded = checks::failover::stranded_tasks(world);
    world.violations.extend(stranded);

    faults::power_on(world);
    world.run_for(CALM_MS + SLOW_MS);
    if world.violations.is_empty() {
        world.violations = checks::end::violations(world);
    }
}

fn members(world: &World) -> Vec<NodeId> {
    let members = world
        .machines
        .values()
        .filter(|it| it.membership == Membership::Member);
    members.map(|it| it.node).collect()
}
