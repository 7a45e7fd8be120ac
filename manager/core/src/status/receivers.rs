//! Whether the alerts arrive. A user who relies on them takes silence for health.

use super::ClusterView;
use common::Name;
use common::status::problem::{Problem, ProblemKind, Subject};
use std::time::Duration;

/// The leader tries several times within this time.
const FAILING_AFTER: Duration = Duration::from_secs(60);

pub(super) fn problem(view: ClusterView<'_>, receiver: &Name) -> Option<Problem> {
    let failure = view.reported.delivery_failure(view.state, receiver)?;
    if view.now.at.since(failure.since) < FAILING_AFTER {
        return None;
    }

    let subject = Subject::Receiver(receiver.clone());
    let summary = format!("messages to the alert receiver {receiver} do not arrive");
    let problem = Problem::new(ProblemKind::Receiver, subject, summary, "skep alert ls");
    Some(problem.because(failure.text.clone()))
}
