//! Output of `cron`, `alert` and `outdated`, and their settings in `service inspect`.

use super::display_version;
use super::json::ToJson;
use super::output::{Column, List};
use common::Stamp;
use common::automation::{AutoUpdate, Automation, Autoscale, Run, Schedule};
use common::cluster::alert::ReceiverKind;
use common::formats::units::display_duration;
use common::service::Service;
use common::time::calendar::rfc3339;
use proto::v1::{NewerImage, ReceiverView};
use std::time::Duration;

/// Renders names and values as JSON or as lines.
type Format<T> = fn(&[(&'static str, &dyn ToJson)]) -> T;

pub(super) fn autoscale<T>(it: &Autoscale, format: Format<T>) -> T {
    format(&[
        ("Min", &it.min),
        ("Max", &it.max),
        ("CPUPercent", &it.cpu_percent),
        ("MemoryPercent", &it.memory_percent),
        ("Requests", &it.requests),
        ("DownDelay", &display_duration(it.down_delay).to_string()),
    ])
}

pub(super) fn schedule<T>(it: &Schedule, format: Format<T>) -> T {
    format(&[
        ("Cron", &it.cron.to_string()),
        ("TimeZone", &it.zone.name),
        ("Overlap", &it.overlap.as_str()),
        ("Missed", &it.missed.as_str()),
        ("Keep", &it.keep),
    ])
}

pub(super) fn auto_update<T>(it: &AutoUpdate, format: Format<T>) -> T {
    format(&[
        ("At", &it.at.to_string()),
        ("TimeZone", &it.zone.name),
        ("Follow", &it.follow.as_str()),
    ])
}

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
    type Row<'a> = (&'a str, &'a Schedule, &'a Automation);
    let row = |it: &'a Service| {
        Some((
            it.spec.name.as_str(),
            it.spec.schedule.as_ref()?,
            &it.automation,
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
            if it.is_schedule_paused {
                "paused".into()
            } else {
                next.unwrap_or_default().into()
            }
        }),
        ("", "Next", &|(.., it)| it.next_run.map(rfc3339).into()),
        ("", "Paused", &|(.., it)| it.is_schedule_paused.into()),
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
pub(crate) fn runs(schedule: &Schedule, automation: &Automation, now: Stamp) -> List {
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
    List::new(&automation.runs.iter().rev().collect::<Vec<_>>(), columns)
}

pub(crate) fn receivers(receivers: &[ReceiverView]) -> List {
    let kind = |it: &ReceiverView| ReceiverKind::try_from(it.kind()).map_or("", |it| it.as_str());
    let columns: &[Column<'_, ReceiverView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        ("TYPE", "Type", &|it| kind(it).into()),
        ("HOST", "Host", &|it| it.host.as_str().into()),
        ("UNDELIVERED", "Undelivered", &|it| it.pending.into()),
        ("ERROR", "Error", &|it| it.failure.as_str().into()),
    ];
    List::new(receivers, columns)
}

pub(crate) fn newer_images(images: &[NewerImage]) -> List {
    let columns: &[Column<'_, NewerImage>] = &[
        ("SERVICE", "Service", &|it| it.service.as_str().into()),
        ("CURRENT", "", &|it| display_version(&it.current).into()),
        ("", "Current", &|it| it.current.as_str().into()),
        ("NEWEST", "", &|it| display_version(&it.newest).into()),
        ("", "Newest", &|it| it.newest.as_str().into()),
        ("AUTOMATIC UPDATE", "NextUpdate", &|it| {
            it.next_update.as_str().into()
        }),
        ("NOTE", "Note", &|it| it.remark.as_str().into()),
    ];
    List::new(images, columns)
}
