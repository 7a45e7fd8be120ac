//! A restore copies a snapshot or a backup while the tasks run, and then installs that copy.

use super::{Decision, failover, failure, is_done, is_up};
use crate::planner::draft::Draft;
use crate::state::backups::{BackupChange, CheckResult, PartResult};
use crate::state::change::Change;
use crate::state::lookup::node_name;
use crate::state::volume_operations::{Step, VolumeOperation};
use common::volume::replication::FailureKind;

/// The first attempts may meet a standby that has yet to notice that it is retired.
const ATTEMPTS_MAX: u32 = 3;

pub(super) fn decide(draft: &Draft<'_>, operation: &VolumeOperation) -> Decision {
    let target = node_name(draft.state, operation.target);
    let is_done = is_done(draft, operation);

    if is_done && operation.step.installs() {
        return Decision::Complete;
    }
    if !is_up(draft, operation.target) {
        // On a restored cluster, the node may not have joined yet.
        return if operation.step.installs() && operation.source == operation.target {
            Decision::Failing(format!("waiting for {target}, which is down"))
        } else {
            Decision::Abort(format!("{target} is down"))
        };
    }

    match (operation.step, failure(draft, operation)) {
        (Step::Preparing, _) if is_done => Decision::Continue(Step::Stopping),
        (Step::Preparing, Some(failure)) if failure.is_final(ATTEMPTS_MAX) => {
            Decision::Abort(failure.text.clone())
        }
        (Step::Preparing, _) => Decision::wait("copying the snapshot"),
        (Step::Stopping | Step::LastSync, _) => failover::wait_for_writers(draft, operation)
            .or_else(|| failover::wait_for_target(draft, operation))
            .unwrap_or(Decision::install(false)),
        (Step::Installing { .. }, Some(failure))
            if failure.is_final(ATTEMPTS_MAX) && helps_to_abort(draft, operation) =>
        {
            Decision::Abort(failure.text.clone())
        }
        (Step::Installing { .. }, Some(failure)) => {
            Decision::Failing(format!("trying again after a failure: {}", failure.text))
        }
        (Step::Installing { .. }, None) => Decision::wait("restoring the snapshot"),
    }
}

/// On another node, the primary still has its data. On the primary, the installation may have
/// begun, so it is only given up if the copy of the snapshot is gone.
fn helps_to_abort(draft: &Draft<'_>, operation: &VolumeOperation) -> bool {
    let has_lost_copy = draft.reported.content_of(operation.id).is_none();
    operation.source != operation.target || operation.must_finish() && has_lost_copy
}

/// A restore reads all data of its backup, so what it finds counts like the result of a check.
pub(super) fn record_damage(draft: &mut Draft<'_>, operation: &VolumeOperation) {
    if let Some(failure) = failure(draft, operation)
        && failure.kind == FailureKind::DamagedRepository
        && operation.restore().is_some()
        && let Some(settings) = &draft.state.backups().settings
    {
        let check = CheckResult {
            errors: Some(failure.text.clone()),
            has_read_data: true,
        };
        draft.push(Change::Backup(BackupChange::Checked {
            location: settings.repository.location.clone(),
            result: PartResult::checked(check),
        }));
    }
}
