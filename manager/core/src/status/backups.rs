//! What needs attention about the backups.

use super::ClusterView;
use crate::state::backups::BackupPart;
use common::cluster::alert::{Problem, ProblemKind};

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
        problems.push(problem(part, summary, Some(failure.text.clone())));
    }

    if let Some(part) = backups.current_part()
        && !backups.failures.contains_key(part)
        && backups.scheduled_at(now).is_some_and(|it| it <= now)
    {
        let activity = part.activity();
        let summary = format!("a backup is due, but the previous one is still {activity}");
        problems.push(problem(part, summary, None));
    }
    problems
}

fn problem(part: &BackupPart, summary: String, reason: Option<String>) -> Problem {
    let subject = match part {
        BackupPart::Volumes(volume) => volume.to_string(),
        BackupPart::State => "cluster state".to_owned(),
        BackupPart::Cleanup => "expired snapshots".to_owned(),
    };

    Problem {
        kind: ProblemKind::Backup,
        subject,
        summary,
        reason,
        command: "skep backup ls".to_owned(),
    }
}
