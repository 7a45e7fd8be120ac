//! What needs attention about the backups.

use super::{ClusterView, causes};
use crate::state::backups::BackupPart;
use common::status::RemedyAction;
use common::status::problem::{Problem, ProblemKind, Severity, Subject};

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

    problems.extend(of_lost_snapshots(view));
    problems.extend(of_unsaved_volumes(view));
    problems
}

/// The last run has succeeded, but a check has not found what it has saved.
fn of_lost_snapshots(view: ClusterView<'_>) -> Option<Problem> {
    let backups = view.state.backups();
    let started_at = backups.started_at?;
    if !backups.pending.is_empty() || backups.lost.iter().all(|it| it.time < started_at) {
        return None;
    }

    Some(Problem::with_remedy(
        ProblemKind::Backup,
        Subject::Backup("repository".to_owned()),
        "the repository lacks snapshots of the last backup".to_owned(),
        RemedyAction::BackUp.remedy("back up now"),
    ))
}

/// A run succeeds without the volumes that skep cannot save.
fn of_unsaved_volumes(view: ClusterView<'_>) -> Option<Problem> {
    view.state.backups().settings.as_ref()?;
    let unsaved = view.state.not_saved_volumes();

    let mut summary = format!("the backups leave out {}", unsaved.first()?);
    if unsaved.len() > 1 {
        summary += &format!(" and {} more", unsaved.len() - 1);
    }

    let subject = Subject::Backup("unsaved volumes".to_owned());
    Some(Problem {
        severity: Severity::Warning,
        reason: Some("set `x-backup: false` if that is intended".to_owned()),
        ..Problem::new(ProblemKind::Backup, subject, summary, "skep backup ls")
    })
}

fn problem(part: &BackupPart, summary: String) -> Problem {
    let subject = match part {
        BackupPart::Volumes(volume) => Subject::Volume(volume.clone()),
        BackupPart::State => Subject::Backup("cluster state".to_owned()),
        BackupPart::Cleanup => Subject::Backup("expired snapshots".to_owned()),
    };
    Problem::new(ProblemKind::Backup, subject, summary, "skep backup ls")
}
