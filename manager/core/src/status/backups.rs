//! What needs attention about the backups.

use super::{ClusterView, causes};
use crate::state::backups::BackupPart;
use common::status::RemedyAction;
use common::status::problem::{Problem, ProblemKind, Subject};

pub(super) fn problems(view: ClusterView<'_>) -> Vec<Problem> {
    let backups = view.state.backups();
    let now = view.now.wall;
    let mut problems = Vec::new();

    for (part, failure) in &backups.failures {
        // The volume was removed since.
        if matches!(part, BackupPart::Volumes(it) if view.state.home(it).is_none()) {
            continue;
        }

        let summary = failure.summary(part);
        let mut failed = problem(part, summary).because(failure.text.clone());

        if let BackupPart::Volumes(volume) = part {
            failed.caused_by = view
                .state
                .home(volume)
                .and_then(|it| causes::node_down(view.state, it));
        }
        if failed.caused_by.is_none() && backups.pending.is_empty() {
            failed
                .remedies
                .push(RemedyAction::BackUp.remedy("back up now"));
        }
        problems.push(failed);
    }

    if let Some(part) = backups.current_part()
        && !backups.failures.contains_key(part)
        && backups.scheduled_at(now).is_some_and(|it| it <= now)
    {
        let activity = part.activity();
        let summary = format!("a backup is due, but the previous one is still {activity}");
        problems.push(problem(part, summary));
    }
    problems
}

fn problem(part: &BackupPart, summary: String) -> Problem {
    let subject = match part {
        BackupPart::Volumes(volume) => Subject::Volume(volume.clone()),
        BackupPart::State => Subject::Backup("cluster state".to_owned()),
        BackupPart::Cleanup => Subject::Backup("expired snapshots".to_owned()),
    };
    Problem::new(ProblemKind::Backup, subject, summary, "skep backup ls")
}
