//! The requests of `skep cron`: run a scheduled job now, and pause or resume its schedule.

use super::{Answer, conflict, invalid};
use crate::state::change::Change;
use crate::state::schedule::ScheduleChange;
use crate::state::{State, lookup};
use common::service::Service;
use common::service::schedule::{Overlap, Schedule};
use common::time::cron::TimeZone;

pub fn run_now(state: &State, given: &str) -> Answer<Change> {
    let (job, schedule) = scheduled_job(state, given)?;
    super::services::check_not_stopped(job)?;
    if schedule.overlap == Overlap::Skip && job.schedule.is_running() {
        let name = &job.spec.name;
        return conflict(format!(
            "{name} is still running (see `skep logs -f {name}`)"
        ));
    }

    Ok(Change::Schedule {
        service: job.id,
        change: ScheduleChange::RunNow,
    })
}

pub fn pause(state: &State, given: &str) -> Answer<Change> {
    let (job, _) = scheduled_job(state, given)?;
    Ok(Change::Schedule {
        service: job.id,
        change: ScheduleChange::Pause,
    })
}

pub fn resume(state: &State, given: &str) -> Answer<Change> {
    let (job, _) = scheduled_job(state, given)?;
    Ok(Change::Schedule {
        service: job.id,
        change: ScheduleChange::Resume,
    })
}

/// Completes the zone that a user has given with what the leader's machine has found for its name.
pub fn complete_zone(zone: &mut TimeZone, found: &TimeZone) -> Answer<()> {
    zone.name.clone_from(&found.name);

    // A service that is updated keeps its rule if this manager lacks the file.
    if !found.rule.is_empty() {
        zone.rule.clone_from(&found.rule);
    }

    if !zone.is_valid() {
        return invalid(format!(
            "the leader has no time zone `{}`: use a name such as Europe/Berlin (`timedatectl \
             list-timezones`), or install tzdata on the managers",
            zone.name
        ));
    }
    Ok(())
}

fn scheduled_job<'a>(state: &'a State, given: &str) -> Answer<(&'a Service, &'a Schedule)> {
    let service = lookup::service(state, given)?;
    let Some(schedule) = &service.spec.schedule else {
        let name = &service.spec.name;
        return conflict(format!("{name} has no schedule (see `skep cron ls`)"));
    };
    Ok((service, schedule))
}
