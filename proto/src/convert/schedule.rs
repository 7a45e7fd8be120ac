//! Schedules and their runs.

use super::field::{enums, same_messages};
use crate::v1;
use common::service::schedule::{Gap, MissedRuns, Overlap, Run, RunState, Schedule, ScheduleState};
use common::time::cron::TimeZone;

same_messages! {
    "schedule": Schedule;
    default "zone": TimeZone;
    default "schedule": ScheduleState;
    "gap": Gap;
    "run": Run;
}

enums! {
    "schedule.overlap": v1::schedule::Overlap = Overlap { Skip Queue Stop }
    "schedule.missed": v1::schedule::MissedRuns = MissedRuns { Once Skip }
    "run.state": v1::run::RunState = RunState {
        Queued Running Succeeded Failed Stopped Skipped Missed
    }
}
