//! Autoscaling, schedules, automatic updates, loads and alerts.

use super::Malformed;
use super::field::{Field, enums, same_messages};
use crate::v1;
use common::ServiceId;
use common::automation::{
    AutoUpdate, Automation, Autoscale, FailedMove, Follow, Gap, MissedRuns, Overlap, Run, RunState,
    Schedule, TaskMove,
};
use common::cluster::alert::{Problem, ReceiverKind};
use common::node::load::{Load, NodeLoad, ScalingMetrics};
use common::time::cron::TimeZone;
use std::collections::BTreeMap;
use std::fmt;

same_messages! {
    "autoscale": Autoscale;
    "schedule": Schedule;
    default "zone": TimeZone;
    "auto_update": AutoUpdate;
    default "automation": Automation;
    "gap": Gap;
    "run": Run;
    "task_move": TaskMove;
    "failed_move": FailedMove;
    "load": Load;
    "node_load": NodeLoad;
    "scaling_metrics": ScalingMetrics;
}

enums! {
    "schedule.overlap": v1::schedule::Overlap = Overlap { Skip Queue Stop }
    "schedule.missed": v1::schedule::MissedRuns = MissedRuns { Once Skip }
    "auto_update.follow": v1::auto_update::Follow = Follow { Tag Patch }
    "run.state": v1::run::RunState = RunState {
        Queued Running Succeeded Failed Stopped Skipped Missed
    }
    "receiver.kind": v1::ReceiverKind = ReceiverKind { Ntfy Webhook Gotify Email }
}

impl From<Problem> for v1::Problem {
    fn from(problem: Problem) -> v1::Problem {
        v1::Problem {
            kind: problem.kind.to_string(),
            text: problem.text(),
            subject: problem.subject,
            command: problem.command,
            is_of_service: problem.kind.is_of_service(),
        }
    }
}

impl fmt::Debug for v1::AddReceiverRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddReceiverRequest")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::OpenDashboardResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenDashboardResponse")
            .finish_non_exhaustive()
    }
}

impl TryFrom<v1::ScaledServices> for BTreeMap<ServiceId, ScalingMetrics> {
    type Error = Malformed;

    fn try_from(wire: v1::ScaledServices) -> Result<Self, Malformed> {
        Field::read(wire.services, "scaled_services")
    }
}

impl From<&BTreeMap<ServiceId, ScalingMetrics>> for v1::ScaledServices {
    fn from(services: &BTreeMap<ServiceId, ScalingMetrics>) -> v1::ScaledServices {
        v1::ScaledServices {
            services: services.write(),
        }
    }
}
