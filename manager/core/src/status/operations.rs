//! The one rule for all that is under way: it is progress while it advances, and a problem once it
//! has not advanced for a while.

use super::ClusterView;
use crate::planner::update_policy;
use common::Timestamp;
use common::formats::units::display_age;
use common::service::Service;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::task::TaskState;
use std::time::Duration;

/// A small board needs minutes to pull a large image, or to check its card.
const STALLED_AFTER: Duration = Duration::from_secs(600);

/// Something that should end by itself, such as an update, a move or the order of a certificate.
pub(super) struct Operation {
    pub(super) subject: Subject,
    pub(super) summary: String,
    /// What it does or waits for.
    pub(super) activity: Option<String>,
    pub(super) command: String,
    /// When it has last advanced. During a planned wait, this is the end of that.
    pub(super) progress_at: Timestamp,
}

impl Operation {
    pub(super) fn judge(self, view: ClusterView<'_>) -> Problem {
        // Nothing advances without a leader, and a new one has not seen the earlier reports.
        let idle_for = view
            .now
            .at
            .since(self.progress_at.max(view.reported.leader_since));

        let mut kind = ProblemKind::Progressing;
        let mut summary = self.summary;
        if idle_for > STALLED_AFTER {
            kind = ProblemKind::Stalled;
            summary += &format!(
                ", without progress for {}",
                display_age(idle_for).to_lowercase()
            );
        }
        Problem::new(kind, self.subject, summary, self.command).because(self.activity)
    }
}

/// Returns when the service or one of its tasks has last changed.
pub(super) fn progress_of_service(view: ClusterView<'_>, service: &Service) -> Timestamp {
    let tasks = || view.state.tasks_of(service.id);

    // skep cannot see how far the process of a job is.
    if service.spec.mode.is_job()
        && tasks().any(|it| it.status.state == TaskState::Running && view.is_on_up_node(it))
    {
        return view.now.at;
    }

    // A command to stop leaves no time in the task, so the last commit stands in for that.
    if tasks().any(|it| !it.is_live() && !it.status.state.is_terminal() && view.is_on_up_node(it)) {
        return view.state.clock().at;
    }

    let commanded_at = service.updated.at.max(service.stop.started_at);
    let changed_at = tasks()
        .map(|it| it.status.since.at)
        .fold(commanded_at, Timestamp::max);

    let policy = update_policy::policy(service);
    changed_at + policy.delay + policy.monitor
}
