//! The output of `cron`.

use super::output::{Column, List};
use common::Stamp;
use common::formats::units::display_duration;
use common::service::Service;
use common::service::schedule::{Run, Schedule, ScheduleState};
use common::time::calendar::rfc3339;
use std::time::Duration;

/// Returns the duration of the run in whole seconds, or nothing if it has no duration.
fn took(run: &Run, now: Stamp) -> String {
    let Some(duration) = run.duration(now) else {
        return String::new();
    };
    let rounded = Duration::from_secs(duration.as_secs_f64().round() as u64);
    display_duration(rounded).to_string()
}

/// A service with a schedule.
struct Job<'a> {
    name: &'a str,
    schedule: &'a Schedule,
    state: &'a ScheduleState,
    is_stopped: bool,
}

impl<'a> Job<'a> {
    fn of(service: &'a Service) -> Option<Job<'a>> {
        Some(Job {
            name: service.spec.name.as_str(),
            schedule: service.spec.schedule.as_ref()?,
            state: &service.schedule,
            is_stopped: service.stop.is_stopped,
        })
    }

    fn display_next(&self, now: Stamp) -> String {
        if self.is_stopped {
            return "stopped".to_owned();
        }
        if self.state.is_paused {
            return "paused".to_owned();
        }
        match self.state.next_run {
            Some(due) => self.schedule.zone.display(due, now.wall),
            None => String::new(),
        }
    }

    fn display_last(&self, now: Stamp) -> String {
        match self.state.current_run() {
            Some(run) => self.schedule.zone.display(run.due, now.wall),
            None => String::new(),
        }
    }
}

/// Lists the services that have a schedule.
pub(crate) fn jobs<'a>(services: impl Iterator<Item = &'a Service>, now: Stamp) -> List {
    let jobs: Vec<Job<'_>> = services.filter_map(Job::of).collect();

    let columns: &[Column<'_, Job<'_>>] = &[
        ("NAME", "Name", &|it| it.name.into()),
        ("SCHEDULE", "Schedule", &|it| {
            it.schedule.cron.to_string().into()
        }),
        ("TIME ZONE", "TimeZone", &|it| {
            it.schedule.zone.name.as_str().into()
        }),
        ("NEXT", "", &|it| it.display_next(now).into()),
        ("", "Next", &|it| it.state.next_run.map(rfc3339).into()),
        ("", "Paused", &|it| it.state.is_paused.into()),
        ("LAST", "", &|it| it.display_last(now).into()),
        ("", "Last", &|job| {
            job.state.current_run().map(|run| rfc3339(run.due)).into()
        }),
        ("TOOK", "Took", &|job| match job.state.current_run() {
            Some(run) => took(run, now).into(),
            None => "".into(),
        }),
        ("RESULT", "Result", &|job| match job.state.current_run() {
            Some(run) => run.state.as_str().into(),
            None => "".into(),
        }),
    ];
    List::new(&jobs, columns)
}

/// Lists the runs of a job, beginning with the newest one.
pub(crate) fn runs(schedule: &Schedule, state: &ScheduleState, now: Stamp) -> List {
    let columns: &[Column<'_, &Run>] = &[
        ("RUN", "Run", &|it| it.number.into()),
        ("DUE", "", &|it| {
            schedule.zone.display(it.due, now.wall).into()
        }),
        ("", "Due", &|it| rfc3339(it.due).into()),
        ("TOOK", "Took", &|it| took(it, now).into()),
        ("RESULT", "Result", &|it| it.state.as_str().into()),
        ("DETAIL", "Detail", &|it| it.detail.as_str().into()),
    ];
    List::new(&state.runs.iter().rev().collect::<Vec<_>>(), columns)
}
