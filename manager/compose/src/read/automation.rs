//! The extensions `x-scale`, `x-schedule` and `x-update`.

use super::fields::Fields;
use common::automation::{
    AutoUpdate, Autoscale, Follow, MissedRuns, Overlap, Schedule, parse_percent, parse_rate,
};
use common::time::cron::{Cron, TimeZone};

pub(super) fn autoscale(fields: &Fields<'_>) -> Option<Autoscale> {
    let percent = |key| fields.value(key, "a percentage such as 60%", |it| parse_percent(it).ok());
    let default = Autoscale::default();
    Some(Autoscale {
        min: fields.number("min").unwrap_or(default.min),
        cpu_percent: percent("cpu"),
        memory_percent: percent("memory"),
        requests: fields.value("requests", "a rate such as 50/s", |it| parse_rate(it).ok()),
        down_delay: fields.duration_or("down_delay", default.down_delay),
        max: required(fields, "max")?.number("max")?,
    })
}

pub(super) fn schedule(fields: &Fields<'_>) -> Option<Schedule> {
    let default = Schedule::new(required(fields, "cron")?.parsed::<Cron>("cron")?);
    Some(Schedule {
        zone: zone(fields),
        overlap: fields
            .choice("overlap", Overlap::VALUES)
            .unwrap_or(default.overlap),
        missed: fields
            .choice("missed", MissedRuns::VALUES)
            .unwrap_or(default.missed),
        keep: fields.number("keep").unwrap_or(default.keep),
        ..default
    })
}

pub(super) fn auto_update(fields: &Fields<'_>) -> Option<AutoUpdate> {
    let follow = fields
        .choice("follow", Follow::VALUES)
        .unwrap_or(Follow::Tag);
    Some(AutoUpdate {
        at: required(fields, "at")?.parsed("at")?,
        zone: zone(fields),
        follow,
    })
}

fn zone(fields: &Fields<'_>) -> TimeZone {
    TimeZone::named(fields.text("timezone").unwrap_or_default())
}

/// An empty value must not turn a scheduled job into one that runs at once.
fn required<'a, 'b>(fields: &'a Fields<'b>, key: &str) -> Option<&'a Fields<'b>> {
    let is_given = fields.node(key).is_some_and(|it| it.as_text() != Some(""));
    if !is_given {
        fields.error(format!("`{key}` is missing"));
    }
    is_given.then_some(fields)
}
