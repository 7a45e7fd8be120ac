//! The steps of a move. Any failure aborts it, and the tasks start again where the data still is.

use super::target::{self, Unsuitable};
use super::{Decision, failover, failure, is_done, is_up, report};
use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use crate::state::lookup::{node_name, slot_name};
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::volume_operations::{Step, VolumeOperation};
use common::formats::units::{display_bytes, display_duration};
use common::volume::replication::CopyProgress;
use std::time::Duration;

/// The target tries again after a failure, because an agent may only have restarted.
const ATTEMPTS_MAX: u32 = 4;
/// The tasks are stopped in the last steps. So they must end if a disk hangs.
const STALL_LIMIT: Duration = Duration::from_secs(600);
/// The limit grows with the number of files. Progress counts bytes, but the last step also checks
/// and links each file, which takes minutes for the previews of a photo library on an SD card.
const STALL_LIMIT_PER_FILE: Duration = Duration::from_millis(10);
/// A node cannot keep the tasks stopped for ever by reporting a wrong number.
const COUNTED_FILES_MAX: u64 = 2_000_000;
/// The target copies the images while it copies the data, and gets at least this long for them.
const IMAGES_LIMIT: Duration = Duration::from_secs(900);
/// `group` is `None` if the volumes of the move no longer form a group.
pub(super) fn decide(
    draft: &Draft<'_>,
    group: Option<&VolumeGroup>,
    operation: &VolumeOperation,
) -> Decision {
    let source = node_name(draft.state, operation.source);
    let target = node_name(draft.state, operation.target);
    let Some(group) = group else {
        return Decision::Abort("a service has changed which volumes it mounts".to_owned());
    };

    if !is_up(draft, operation.target) {
        return Decision::Abort(format!("{target} is down"));
    }
    if let Some(failure) = failure(draft, operation).filter(|it| it.is_final(ATTEMPTS_MAX)) {
        return Decision::Abort(failure.text.clone());
    }

    let is_done = is_done(draft, operation);
    match operation.step {
        // The target has all data now, so the source no longer matters.
        Step::Installing { .. } if is_done => Decision::Complete,
        Step::Installing { .. } => while_stopped(draft, operation),
        Step::LastSync if is_done => match target::check_can_run(draft, group, operation.target) {
            Err(cause) if !cause.is_temporary() => Decision::Abort(format!("{target} {cause}")),
            Ok(()) | Err(_) => {
                failover::wait_for_target(draft, operation).unwrap_or(Decision::install(true))
            }
        },
        Step::Preparing | Step::Stopping | Step::LastSync if !is_up(draft, operation.source) => {
            Decision::Abort(format!("{source} is down"))
        }
        Step::Preparing => while_copying(draft, group, operation),
        Step::Stopping => while_stopping(draft, operation),
        Step::LastSync => while_stopped(draft, operation),
    }
}

/// The tasks stop only when nothing else is left to wait for, which keeps the downtime short.
fn while_copying(draft: &Draft<'_>, group: &VolumeGroup, operation: &VolumeOperation) -> Decision {
    let state = draft.state;
    let target = node_name(state, operation.target);

    let suitability = target::check_can_run(draft, group, operation.target);
    if let Err(cause) = &suitability
        && !cause.is_temporary()
    {
        return Decision::Abort(format!("{target} {cause}"));
    }

    let report = report(draft, operation);
    if !report.is_some_and(|it| it.is_done) {
        return Decision::wait(describe_copy(report.and_then(|it| it.progress)));
    }

    if let Err(cause) = suitability {
        let mut until = None;
        if let Unsuitable::CannotRun {
            refusal: Refusal::RecentlyDown { until: at },
            ..
        } = cause
        {
            until = Some(at);
        }
        let reason = format!("{target} {cause}");
        return Decision::Wait { reason, until };
    }
    if let Some(decision) = failover::wait_for_target(draft, operation) {
        return decision;
    }

    for service in target::services(draft, group) {
        let container = &service.spec.task.container;
        if draft
            .reported
            .copyable_platform(state, container, operation.target)
            .is_none()
        {
            continue;
        }

        let name = &service.spec.name;
        let until = operation.since.at + IMAGES_LIMIT;
        if until <= draft.now.at {
            return Decision::Abort(format!("{target} could not copy the image of {name}"));
        }
        return Decision::Wait {
            reason: format!("copying the image of {name}"),
            until: Some(until),
        };
    }

    // A job would lose its work, and a migration must not run twice.
    let mut tasks = volume_groups::tasks_using(state, operation.source, &operation.volumes);
    let job = tasks.find(|task| {
        draft
            .service(task.service)
            .is_some_and(|it| it.spec.mode.is_job())
    });
    match job {
        Some(job) => Decision::wait(format!("waiting for the job {}", slot_name(state, job))),
        None => Decision::Continue(Step::Stopping),
    }
}

fn while_stopping(draft: &Draft<'_>, operation: &VolumeOperation) -> Decision {
    let state = draft.state;
    let tasks = volume_groups::tasks_using(state, operation.source, &operation.volumes);

    // This plan may contain the end of a task, which saves one commit of downtime.
    let mut planned = tasks.filter_map(|it| draft.task(it.id));
    match planned.find(|it| !it.status.state.is_terminal()) {
        Some(task) => Decision::wait(format!("stopping {}", slot_name(state, task))),
        None => Decision::Continue(Step::LastSync),
    }
}

fn while_stopped(draft: &Draft<'_>, operation: &VolumeOperation) -> Decision {
    let file_count = draft
        .reported
        .last_report_on(operation.id)
        .map_or(0, |it| it.file_count);
    let limit = STALL_LIMIT + STALL_LIMIT_PER_FILE * file_count.min(COUNTED_FILES_MAX) as u32;

    let reported_at = draft.reported.replication_progress_at(operation.id);
    let until = reported_at.max(operation.since.at) + limit;

    if until <= draft.now.at {
        let limit = display_duration(Duration::from_secs(limit.as_secs()));
        return Decision::Abort(format!("the copy has made no progress for {limit}"));
    }
    Decision::Wait {
        reason: "copying the last changes".to_owned(),
        until: Some(until),
    }
}

pub(crate) fn describe_copy(progress: Option<CopyProgress>) -> String {
    let Some(progress) = progress else {
        return "copying".to_owned();
    };

    let what = if progress.round == 1 {
        "copying"
    } else {
        "copying what has changed"
    };
    let read = display_bytes(progress.read_bytes);
    let total = display_bytes(progress.total_bytes);
    format!("{what} ({read} of {total})")
}
