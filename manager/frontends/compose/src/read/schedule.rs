//! The extension `x-schedule`.

use super::fields::Fields;
use common::service::schedule::{MissedRuns, Overlap, Schedule};
use common::time::cron::{Cron, TimeZone};

pub(super) fn schedule(fields: &Fields<'_>) -> Option<Schedule> {
    let default = Schedule::new(fields.require("cron")?.parsed::<Cron>("cron")?);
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

pub(super) fn zone(fields: &Fields<'_>) -> TimeZone {
    TimeZone::named(fields.text("timezone").unwrap_or_default())
}
