//! A job that runs every minute.

use crate::ticks::spec;
use crate::users::create;
use crate::world::World;
use common::command::Command;
use common::service::schedule::{MissedRuns, Overlap, Schedule};
use common::service::{Mode, RestartCondition};
use common::{ServiceId, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Schedules {
    /// Schedules are the only decisions that depend on wall clocks.
    pub(crate) is_off: bool,
    /// The scheduled times that have started a run, or were skipped.
    pub(crate) due_times: BTreeSet<(ServiceId, WallTime)>,
}

pub(crate) fn create_job(world: &mut World) {
    let mode = match world.one_in(3) {
        true => Mode::GlobalJob,
        false => Mode::ReplicatedJob {
            completions: world.between(1, 3) as u32,
            concurrent_max: 0,
        },
    };
    let mut spec = spec(world, "cron", mode);

    let mut schedule = Schedule::new("* * * * *".parse().expect("a valid schedule"));
    schedule.overlap = [Overlap::Skip, Overlap::Queue, Overlap::Stop][world.rng.below(3) as usize];
    schedule.missed = [MissedRuns::Once, MissedRuns::Skip][world.rng.below(2) as usize];
    spec.schedule = Some(schedule);

    if world.one_in(2) {
        Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::Never;
    }
    create(world, spec);
}

pub(crate) fn pause(world: &mut World) {
    let Some(service) = world.log.state().service_named("cron") else {
        return;
    };

    if !service.schedule.is_paused {
        let job = "cron".to_owned();
        world.execute(&Command::PauseSchedule { job });
    }
}
