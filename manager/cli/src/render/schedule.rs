//! The output of `cron`.

use super::output::{Column, List};
use common::Stamp;
use common::formats::units::display_duration;
use common::service::Service;
use common::service::schedule::{Run, Schedule, ScheduleState};
use common::time::calendar::rfc3339;
use std::time::Duration;

fn took(run: &Run, now: Stamp) -> String {
    let seconds = run
        .duration(now)
        .map(|it| Duration::from_secs(it.as_secs_f64().round() as u64));
    seconds
        .map(|it| display_duration(it).to_string())
        .unwrap_or_default()
}

/// Leaves out services without a schedule.
pub(crate) fn jobs<'a>(services: impl Iterator<Item = &'a Service>, now: Stamp) -> List {
    type Row<'a> = (&'a str, &'a Schedule, &'a ScheduleState);
    let row = |it: &'a Service| {
        Some((
            it.spec.name.as_str(),
            it.spec.schedule.as_ref()?,
            &it.schedule,
        ))
    };
    let rows: Vec<Row<'_>> = services.filter_map(row).collect();
    let columns: &[Column<'_, Row<'_>>] = &[
        ("NAME", "Name", &|(name, ..)| (*name).into()),
        ("SCHEDULE", "Schedule", &|(_, it, _)| {
            it.cron.to_string().into()
        }),
        ("TIME ZONE", "TimeZone", &|(_, it, _)| {
            it.zone.name.as_str().into()
        }),
        ("NEXT", "", &|(_, schedule, it)| {
            let next = it.next_run.map(|it| schedule.zone.display(it, now.wall));
            if it.is_paused {
                "paused".into()
            } else {
                next.unwrap_or_default().into()
            }
        }),
        ("", "Next", &|(.., it)| it.next_run.map(rfc3339).into()),
        ("", "Paused", &|(.., it)| it.is_paused.into()),
        ("LAST", "", &|(_, schedule, it)| {
            let last = it
                .current_run()
                .map(|it| schedule.zone.display(it.due, now.wall));
            last.unwrap_or_default().into()
        }),
        ("", "Last", &|(.., it)| {
            it.current_run().map(|it| rfc3339(it.due)).into()
        }),
        ("TOOK", "Took", &|(.., it)| {
            it.current_run()
                .map_or(String::new(), |it| took(it, now))
                .into()
        }),
        ("RESULT", "Result", &|(.., it)| {
            it.current_run().map_or("", |it| it.state.as_str()).into()
        }),
    ];
    List::new(&rows, columns)
}

/// The newest first.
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
