//! The first step of a restore. After it, the target has a copy, as before a failover.

use super::{Decision, is_up};
use crate::planner::draft::Draft;
use crate::state::backups::{BackupChange, CheckResult, PartResult};
use crate::state::change::Change;
use crate::state::lookup::node_name;
use common::volume::replication::{Initiator, Replication, ReplicationStep};

const ATTEMPTS_MAX: u32 = 2;

pub(super) fn while_downloading(draft: &Draft<'_>, replication: &Replication) -> Decision {
    if !is_up(draft, replication.target) {
        let target = node_name(draft.state, replication.target);
        return Decision::Abort(format!("{target} is down"));
    }
    if draft.reported.replication_result(replication).is_some() {
        return Decision::Continue(ReplicationStep::Fencing(Initiator::User));
    }

    let report = draft.reported.replication_report(replication);
    match report.and_then(|it| it.failure.as_ref()) {
        Some(failure) if failure.attempts >= ATTEMPTS_MAX || failure.is_target_unsuitable => {
            Decision::Abort(failure.text.clone())
        }
        Some(_) | None => Decision::wait("downloading the snapshot"),
    }
}

/// A restore reads all data of its snapshot, so what it finds counts like the result of a check.
pub(super) fn record_damage(draft: &mut Draft<'_>, replication: &Replication) {
    let report = draft.reported.replication_report(replication);
    if let Some(failure) = report.and_then(|it| it.failure.as_ref())
        && failure.is_repository_damaged
        && replication.restore.is_some()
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
