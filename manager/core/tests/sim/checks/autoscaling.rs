//! Checks that the number of replicas follows the load.

use super::{Rule, Violation};
use crate::autoscaling::TARGET_MILLICORES;
use crate::world::World;
use common::service::{Mode, Service};
use common::task::{Task, TaskState};

/// Checks the state after the time for recovery.
pub(crate) fn at_end(world: &World) -> Option<Violation> {
    let state = world.log.state();
    wrong_scale(world, state.service_named("scaled")?)
}

fn wrong_scale(world: &World, service: &Service) -> Option<Violation> {
    let Mode::Replicated { replicas } = service.spec.mode else {
        return None;
    };
    let policy = service
        .spec
        .autoscale
        .as_ref()
        .filter(|_| !service.autoscaling.is_paused)?;

    let state = world.log.state();
    let runs = |it: &Task| {
        it.status.state == TaskState::Running
            && it.placement.node().is_some_and(|it| state.is_up(it))
    };
    let running = state
        .tasks_of(service.id)
        .filter(|it| it.is_live() && runs(it))
        .count();
    let is_updating = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_under_way());
    if running != replicas as usize || is_updating || service.autoscaling.replicas_wanted.is_some()
    {
        return None;
    }

    // The tolerance is 10 %, and the loads of the tasks are rounded down.
    let demand = f64::from(world.autoscaled_millicores) / f64::from(TARGET_MILLICORES);
    let limit = |count: f64| (count.ceil() as u32).clamp(policy.min, policy.max);
    let allowed = limit(demand / 1.12)..=limit(demand / 0.9);

    (!allowed.contains(&replicas)).then(|| {
        let detail = format!("{replicas} replicas for a demand of {demand}");
        Violation {
            rule: Rule::ScaledByLoad,
            detail,
        }
    })
}
