//! The result of checking one service.

use common::Timestamp;

/// When a service must be checked again, even if no event arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconcileOutcome {
    Done,
    RequeueAt(Timestamp),
    /// The plan is full. The next plan creates the service's remaining tasks.
    PlanFull,
}

impl ReconcileOutcome {
    /// Adds another time for a check. The earliest one counts.
    pub(crate) fn requeue_at(self, at: Option<Timestamp>) -> ReconcileOutcome {
        match (self, at) {
            (ReconcileOutcome::RequeueAt(other), Some(at)) => {
                ReconcileOutcome::RequeueAt(other.min(at))
            }
            (ReconcileOutcome::Done, Some(at)) => ReconcileOutcome::RequeueAt(at),
            (outcome, _) => outcome,
        }
    }
}
