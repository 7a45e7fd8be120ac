//! Checks that each scheduled time runs once, and that runs do not overlap.

use super::{Rule, Violation};
use crate::world::World;
use common::service::Service;
use common::service::schedule::RunState;
use common::task::Task;
use manager_core::state::State;
use manager_core::state::change::{Batch, Change};
use manager_core::state::schedule::ScheduleChange;

/// Checks a batch that was just committed.
pub(crate) fn after_commit(world: &mut World, before: &State, batch: &Batch) -> Vec<Violation> {
    let Some(service) = world.log.state().service_named("cron").cloned() else {
        return Vec::new();
    };
    let mut found = Vec::from_iter(overlapping_runs(world.log.state(), &service));

    let is_manual = |it: &Change| {
        matches!(
            it,
            Change::Schedule {
                change: ScheduleChange::RunNow,
                ..
            }
        )
    };
    if batch.changes.iter().any(is_manual) {
        return found;
    }

    let known = before
        .service(service.id)
        .and_then(|it| it.schedule.runs.last());
    let new = service
        .schedule
        .runs
        .iter()
        .filter(|run| known.is_none_or(|it| run.number > it.number));
    for run in new.filter(|it| it.state != RunState::Missed) {
        if !world.schedules.due_times.insert((service.id, run.due)) {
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
pub(crate) fn at_end(world: &World) -> Option<Violation> {
    let state = world.log.state();
    unfinished_run(state, state.service_named("cron")?)
}

fn unfinished_run(state: &State, service: &Service) -> Option<Violation> {
    let waits = |it: &Task| it.is_live() && it.placement.node().is_none_or(|it| !state.is_up(it));
    let is_excused = state.tasks_of(service.id).any(|it| waits(it));

    (service.schedule.is_running() && !is_excused).then(|| {
        let detail = format!("{:?} does not end", service.schedule.current_run());
        Violation {
            rule: Rule::RunsOnce,
            detail,
        }
    })
}
