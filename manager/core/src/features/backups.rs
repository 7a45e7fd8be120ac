//! Decides what the leader does next for the backups.

use crate::state::backups::{BackupChange, BackupPart, PartResult};
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::{State, lookup};
use common::backup::{
    Backup, BackupHook, BackupJob, BackupSettings, BackupWork, SavedSnapshot, SnapshotsToForget,
    VolumesToSave,
};
use common::task::{Task, TaskState};
use common::time::millis;
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{NodeId, ServiceId, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A part that has failed is repeated after this time, such as when its node has rebooted.
const RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// What the leader does next for the backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing is to do until the state changes, or until this time.
    Wait(Option<WallTime>),
    Commit(BackupChange),
    Work(Box<Assignment>),
}

/// A part of a run that a node must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub run: u64,
    pub part: BackupPart,
    pub node: NodeId,
    pub job: BackupJob,
    /// The volumes that the snapshot is going to have.
    pub volumes: BTreeSet<VolumeName>,
}

pub fn next_step(state: &State, leader: NodeId, now: WallTime) -> Step {
    let backups = state.backups();
    let Some(settings) = &backups.settings else {
        return Step::Wait(None);
    };
    let Some(part) = backups.current_part().cloned() else {
        return start_if_due(state, now);
    };

    let mut assignment = Assignment {
        run: backups.run,
        part,
        node: leader,
        job: BackupJob {
            repository: settings.repository.clone(),
            work: BackupWork::SaveState,
        },
        volumes: BTreeSet::new(),
    };
    let planned = match assignment.part.clone() {
        BackupPart::Volumes(volume) => plan_volumes(state, settings, &volume, &mut assignment),
        BackupPart::State => Ok(()),
        BackupPart::Check => plan_check(state, &mut assignment),
        BackupPart::Cleanup => plan_cleanup(state, &mut assignment),
    };

    match planned {
        Ok(()) => Step::Work(Box::new(assignment)),
        Err(result) => Step::Commit(assignment.end(*result)),
    }
}

fn running_task<'a>(
    state: &'a State,
    group: &'a VolumeGroup,
    service: ServiceId,
) -> Option<&'a Arc<Task>> {
    let mut tasks = volume_groups::tasks_using(state, group.primary, &group.volumes);
    tasks.find(|it| it.service == service && it.is_live() && it.status.state == TaskState::Running)
}

impl Assignment {
    pub fn is_pending(&self, state: &State) -> bool {
        let backups = state.backups();
        backups.run == self.run && backups.pending.contains(&self.part)
    }

    /// `time` is when the job has begun.
    pub fn result_of(&self, state: &State, saved: SavedSnapshot, time: WallTime) -> PartResult {
        let volumes = &self.volumes - &saved.left_out;
        let left_out = self.volumes.difference(&volumes).next().map(|it| {
            format!(
                "{it} is not saved: its `device` has a symlink in its path, is a mount point or \
                 contains one (bind a plain folder, or set `x-backup: false`)"
            )
        });
        // Without volumes, the record would be that of a cluster state.
        if volumes.is_empty()
            && let Some(failure) = left_out
        {
            return PartResult::failed(failure);
        }

        let empty = &saved.empty & &volumes;

        let had_data = |volume: &&VolumeName| {
            let previous = state.backups().snapshots_of(volume).next();
            previous.is_some_and(|it| !it.empty.contains(volume))
        };
        let emptied = empty.iter().find(had_data).map(|it| {
            format!(
                "{it} is empty, unlike in its previous snapshot (check that its disk is mounted)"
            )
        });

        PartResult {
            snapshot: Some(Backup {
                id: saved.id,
                time,
                volumes,
                empty,
                has_failed_hook: saved.hook_failure.is_some(),
                node: self.node,
                size_bytes: saved.size_bytes,
            }),
            failure: emptied.or(saved.hook_failure).or(left_out),
            ..PartResult::default()
        }
    }

    pub fn end(self, result: PartResult) -> BackupChange {
        let Assignment { run, part, .. } = self;
        BackupChange::EndPart { run, part, result }
    }
}

fn start_if_due(state: &State, now: WallTime) -> Step {
    let backups = state.backups();
    if !backups.are_held() && !state.snapshots_due().is_empty() {
        return Step::Commit(BackupChange::StartForRestorePoints);
    }

    let Some(scheduled_at) = backups.scheduled_at(now) else {
        return Step::Wait(None);
    };
    if scheduled_at <= now {
        return Step::Commit(BackupChange::Start);
    }
    if backups.parts_to_retry().next().is_none() {
        return Step::Wait(Some(scheduled_at));
    }

    let retry_at = WallTime(backups.ended_at.0.saturating_add(millis(RETRY_AFTER)));
    if retry_at <= now {
        return Step::Commit(BackupChange::Retry);
    }
    Step::Wait(Some(scheduled_at.min(retry_at)))
}

/// The error is the result of a part that ends without work for a node.
type Planned = Result<(), Box<PartResult>>;

fn plan_volumes(
    state: &State,
    settings: &BackupSettings,
    volume: &VolumeName,
    assignment: &mut Assignment,
) -> Planned {
    let group = state.group_for_snapshot(volume).ok_or_else(Box::default)?;

    let mut volumes = &group.volumes - &state.backups().excluded;
    volumes.retain(|it| state.phase_on(it, group.primary) == Some(VolumeHolderPhase::Present));
    if volumes.is_empty() {
        return Err(Box::default());
    }

    if group.operation(state).is_some() {
        return Err(PartResult::failed("it is being moved or restored").into());
    }
    if !state.is_up(group.primary) {
        let primary = state.holder_name(volume, group.primary);
        return Err(PartResult::failed(format!("{primary} is down")).into());
    }

    let with_instance = |it: &VolumeName| Some((it.clone(), state.instance_on(it, group.primary)?));

    assignment.node = group.primary;
    assignment.job.work = BackupWork::SaveVolumes(VolumesToSave {
        volumes: volume_groups::outermost(&volumes).cloned().collect(),
        instances: volumes.iter().filter_map(with_instance).collect(),
        hooks: hooks(state, &group),
        max_pause: settings.max_pause,
    });
    assignment.volumes = volumes;
    Ok(())
}

/// A hook runs in one task of its service. One that a user has stopped is not started for it.
fn hooks(state: &State, group: &VolumeGroup) -> Vec<BackupHook> {
    let hook_of = |id| {
        let command = &state.service(id)?.spec.task.backup.before;
        let task = running_task(state, group, id)?;

        (!command.is_empty()).then(|| BackupHook {
            task: task.id,
            service: lookup::service_name(state, id),
            command: command.clone(),
        })
    };
    group.services.iter().copied().filter_map(hook_of).collect()
}

fn plan_check(state: &State, assignment: &mut Assignment) -> Planned {
    // The repository is probably away, which is a problem already.
    if state.backups().failures.contains_key(&BackupPart::State) {
        return Err(Box::default());
    }

    assignment.job.work = BackupWork::Check { reads_data: false };
    Ok(())
}

fn plan_cleanup(state: &State, assignment: &mut Assignment) -> Planned {
    let backups = state.backups();
    let snapshots = state.expired_snapshots();

    // The last state in the repository may list expired snapshots as the newest ones.
    let is_state_saved = !backups.failures.contains_key(&BackupPart::State);
    // In a damaged repository, the expired snapshots may be the only ones that can be restored.
    let is_sound = backups.damage.is_none() && !backups.failures.contains_key(&BackupPart::Check);
    let is_restoring = state.volume_operations().any(|it| it.restore().is_some());
    if snapshots.is_empty() || !is_state_saved || !is_sound || is_restoring {
        return Err(Box::default());
    }

    assignment.job.work = BackupWork::Forget(SnapshotsToForget { snapshots });
    Ok(())
}
