//! The status of the backups, and what needs attention about them.

use super::diagnosis::use_backup;
use super::{ClusterView, causes, data};
use crate::requests::backups::{HELD, HELD_REMEDY};
use crate::requests::{self, RequestError};
use crate::state::backups::{BackupFailure, BackupPart, Damage};
use crate::state::{State, lookup, volume_groups};
use common::WallTime;
use common::backup::Backup;
use common::formats::text::quoted;
use common::status::backup::{BackupStatus, BackupView};
use common::status::problem::{Problem, ProblemId, ProblemKind, Severity, Subject};
use common::status::{Remedy, RemedyAction};
use common::volume::{VolumeKind, VolumeName};

/// How much a user may see of a failure. Its reason can contain the names of files, and the output
/// of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureDetail {
    Summary,
    WithReason,
}

/// Returns the answer to `skep backup ls`, or a refusal if no repository is set up.
pub fn backup_status(
    state: &State,
    now: WallTime,
    detail: FailureDetail,
) -> Result<BackupStatus, RequestError> {
    let backups = state.backups();
    let settings = requests::backups::settings(state)?;
    let zone = &settings.zone;

    let schedule = settings.schedule.as_ref();
    let next_run = match schedule {
        Some(schedule) if !backups.are_held() => schedule.next(zone, now),
        Some(_) | None => None,
    };

    let failure = |(part, failure): (&BackupPart, &BackupFailure)| match detail {
        FailureDetail::Summary => failure.summary(part),
        FailureDetail::WithReason => format!("{}: {}", failure.summary(part), failure.text),
    };
    let mut failures: Vec<String> = backups.failures.iter().map(failure).collect();
    failures.extend(backups.damage.as_ref().map(|damage| match detail {
        FailureDetail::Summary => Damage::SUMMARY.to_owned(),
        FailureDetail::WithReason => damage.to_string(),
    }));

    let snapshot = |snapshot: &Backup| BackupView {
        id: snapshot.id.clone(),
        time: snapshot.time,
        volumes: snapshot.volumes.iter().cloned().collect(),
        node_name: lookup::node_name(state, snapshot.node),
        size_bytes: snapshot.size_bytes,
    };

    Ok(BackupStatus {
        location: settings.repository.location.clone(),
        schedule: schedule.map(|it| format!("{it} ({})", zone.name)),
        next_run: next_run.map(|it| zone.display(it, now)),
        retention: settings.retention.to_string(),
        runs_ended: backups.run - u64::from(!backups.pending.is_empty()),
        activity: backups.current_part().map(BackupPart::activity),
        failures,
        not_saved: state.not_saved_volumes().into_iter().collect(),
        snapshots: backups.snapshots.iter().map(snapshot).collect(),
    })
}

pub(super) fn problems(view: ClusterView<'_>) -> Vec<Problem> {
    let backups = view.state.backups();
    let now = view.now.wall;
    let mut problems = Vec::new();

    for (part, failure) in &backups.failures {
        // The volume was removed since.
        if matches!(part, BackupPart::Volumes(it) if view.state.primary(it).is_none()) {
            continue;
        }

        let summary = failure.summary(part);
        let mut failed = problem(part, summary).because(failure.text.clone());

        if let BackupPart::Volumes(volume) = part {
            failed.caused_by = view
                .state
                .primary(volume)
                .and_then(|it| causes::node_down(view.state, it))
                .or_else(|| problem_of_missing(view, volume));
        }

        // A repository that is away fails all parts in the same way.
        let of_state = backups.failures.get(&BackupPart::State);
        if *part != BackupPart::State && of_state == Some(failure) {
            failed.caused_by = Some(problem(&BackupPart::State, String::new()).id());
        }
        if failed.caused_by.is_none() && backups.pending.is_empty() {
            failed.remedies = remedies(view, part, failure);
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

    if backups.are_held() {
        let subject = Subject::Backup("repository".to_owned());
        let held = Problem::new(
            ProblemKind::Backup,
            subject,
            HELD,
            "skep backup setup --help",
        );
        problems.push(held.because(HELD_REMEDY.to_owned()));
    } else {
        problems.extend(of_damage(view).or_else(|| of_lost_snapshots(view)));
    }
    problems.extend(of_unsaved_volumes(view));
    problems
}

/// Returns the problem that the volume's group has if its primary lacks some of it.
fn problem_of_missing(view: ClusterView<'_>, volume: &VolumeName) -> Option<ProblemId> {
    let group = volume_groups::group_of(view.state, volume)?;
    data::missing_volume(view, &group)?;
    data::problems(view, &group).first().map(Problem::id)
}

/// Another backup ends the problem of an emptied volume, but brings nothing back.
fn remedies(view: ClusterView<'_>, part: &BackupPart, failure: &BackupFailure) -> Vec<Remedy> {
    let backups = view.state.backups();

    if let BackupPart::Volumes(name) = part
        && failure.has_snapshot
        && let Some(newest) = backups.snapshots_of(name).next()
        && !newest
            .empty
            .iter()
            .any(|it| was_replaced_after(view, it, newest.time))
        && let Some(restore) = newest.empty.iter().find_map(|it| use_backup(view, it))
    {
        return vec![
            restore,
            RemedyAction::BackUp.remedy("accept that it is empty"),
        ];
    }

    let mut remedies = vec![RemedyAction::BackUp.remedy("back up now")];

    // A path stays in the backups after its folder was renamed or deleted.
    if let BackupPart::Volumes(name) = part
        && name.kind() == VolumeKind::Bind
        && view.state.services_with_volume(name).next().is_none()
        && !volume_groups::group_of(view.state, name).is_some_and(|it| it.is_busy(view.state))
    {
        remedies.push(Remedy {
            purpose: "if this path is no longer in use, drop it and its copies".to_owned(),
            command: format!("skep volume rm {}", quoted(name)),
            action: None,
        });
    }
    remedies
}

/// Whether a restore or a failover has given the volume other data since then.
fn was_replaced_after(view: ClusterView<'_>, name: &VolumeName, time: WallTime) -> bool {
    let volume = view.state.volume(name);
    let on_primary = volume.and_then(|it| it.holders.get(&it.primary_node()?));
    on_primary.is_some_and(|it| it.since.wall > time)
}

fn of_damage(view: ClusterView<'_>) -> Option<Problem> {
    let damage = view.state.backups().damage.as_ref()?;

    let subject = Subject::Backup("repository".to_owned());
    let command = "skep backup setup --help";
    let problem = Problem::new(ProblemKind::Backup, subject, Damage::SUMMARY, command);
    Some(problem.because(damage.reason()))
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
        reason: Some(
            "set `x-backup: false` if that is intended, or give a path a volume policy".to_owned(),
        ),
        ..Problem::new(ProblemKind::Backup, subject, summary, "skep backup ls")
    })
}

fn problem(part: &BackupPart, summary: String) -> Problem {
    let subject = match part {
        BackupPart::Volumes(volume) => Subject::Volume(volume.clone()),
        BackupPart::State => Subject::Backup("cluster state".to_owned()),
        BackupPart::Check => Subject::Backup("check".to_owned()),
        BackupPart::Cleanup => Subject::Backup("expired snapshots".to_owned()),
    };
    Problem::new(ProblemKind::Backup, subject, summary, "skep backup ls")
}
