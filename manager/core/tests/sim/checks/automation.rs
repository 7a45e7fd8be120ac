//! Checks on schedules, autoscaling and alerts.

use super::{Rule, Violation};
use crate::automation::TARGET_MILLICORES;
use crate::world::World;
use common::automation::RunState;
use common::cluster::alert::ProblemKind;
use common::service::{Mode, Service};
use common::task::{Task, TaskState};
use manager_core::state::State;
use manager_core::state::automation::AutomationChange;
use manager_core::state::change::{Batch, Change};

/// Checks a batch that was just committed.
pub(crate) fn after_commit(world: &mut World, before: &State, batch: &Batch) -> Vec<Violation> {
    let Some(service) = world.log.state().service_named("cron").cloned() else {
        return Vec::new();
    };
    let mut found = Vec::from_iter(overlapping_runs(world.log.state(), &service));

    let is_manual = |it: &Change| {
        matches!(
            it,
            Change::Automate {
                change: AutomationChange::RunNow,
                ..
            }
        )
    };
    if batch.changes.iter().any(is_manual) {
        return found;
    }

    let known = before
        .service(service.id)
        .and_then(|it| it.automation.runs.last());
    let new = service
        .automation
        .runs
        .iter()
        .filter(|run| known.is_none_or(|it| run.number > it.number));
    for run in new.filter(|it| it.state != RunState::Missed) {
        if !world.automation.due_times.insert((service.id, run.due)) {
            let detail = format!("run {} repeats {:?}", run.number, run.due);
            found.push(Violation {
                rule: Rule::RunsOnce,
                detail,
            });
        }
    }
    found
}

/// A task must not be created while one of an earlier run may run on a node that is up.
fn overlapping_runs(state: &State, service: &Service) -> Option<Violation> {
    let tasks = || state.tasks_of(service.id);
    let new = tasks().find(|it| it.created.at == state.clock().at && it.is_live())?;

    let may_run = |it: &Task| {
        !it.status.state.is_terminal() && it.placement.node().is_some_and(|it| state.is_up(it))
    };
    let earlier = tasks().find(|it| service.is_of_earlier_run(it.created) && may_run(it))?;

    (!service.is_of_earlier_run(new.created)).then(|| {
        let detail = format!(
            "{} is created beside {} of an earlier run",
            new.id, earlier.id
        );
        Violation {
            rule: Rule::RunsOnce,
            detail,
        }
    })
}

/// Checks the state after the time for recovery.
pub(crate) fn at_end(world: &World) -> Vec<Violation> {
    let state = world.log.state();
    let mut found = wrong_alerts(state);
    found.extend(
        state
            .service_named("cron")
            .and_then(|it| unfinished_run(state, it)),
    );
    found.extend(
        state
            .service_named("scaled")
            .and_then(|it| wrong_scale(world, it)),
    );
    found
}

fn unfinished_run(state: &State, service: &Service) -> Option<Violation> {
    let waits = |it: &Task| it.is_live() && it.placement.node().is_none_or(|it| !state.is_up(it));
    let is_excused = state.tasks_of(service.id).any(|it| waits(it));

    (service.automation.is_running() && !is_excused).then(|| {
        let detail = format!("{:?} does not end", service.automation.current_run());
        Violation {
            rule: Rule::RunsOnce,
            detail,
        }
    })
}

fn wrong_scale(world: &World, service: &Service) -> Option<Violation> {
    let Mode::Replicated { replicas } = service.spec.mode else {
        return None;
    };
    let policy = service
        .spec
        .autoscale
        .as_ref()
        .filter(|_| !service.automation.is_scaling_held)?;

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
    if running != replicas as usize || is_updating || service.automation.replicas_wanted.is_some() {
        return None;
    }

    // The tolerance is 10 %, and the loads of the tasks are rounded down.
    let demand = f64::from(world.automation.millicores) / f64::from(TARGET_MILLICORES);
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

/// Exactly the nodes that are down have an alert.
fn wrong_alerts(state: &State) -> Vec<Violation> {
    let alerts = state.alerts();
    let nodes = state.nodes().filter(|_| !alerts.receivers.is_empty());

    let wrong = nodes.filter(|node| {
        let is_firing = alerts
            .firing
            .contains_key(&(ProblemKind::NodeDown, node.name.to_string()));
        is_firing != node.status.state.is_down()
    });
    let details = wrong.map(|it| format!("{} is {:?}", it.name, it.status.state));
    details
        .map(|detail| Violation {
            rule: Rule::AlertsMatch,
            detail,
        })
        .collect()
}
