//! Carries out the jobs of backups, which the leader sends one after the other.
//!
//! restic needs too long to read files while their writers are frozen. So the volumes are first
//! copied to a consistent point on the same disk, like a standby, and restic saves that copy.

use super::source::{self, SourceError};
use super::{Context, copies_folder, describe, has_data, name_in_copy, on_host_thread};
use crate::engine::EngineError;
use crate::engine::docker::{AccessError, Docker, Process};
use crate::engine::mount_namespace::in_host_namespace;
use agent_core::container::ContainerId;
use common::TaskId;
use common::backup::{
    BackupHook, BackupJob, BackupWork, STATE_FILE, STATE_TAG, SavedSnapshot, VolumesToSave,
};
use common::formats::text::one_line;
use common::formats::units::display_duration;
use common::volume::VolumeName;
use copier::{InstallError, Place, Replica, ReplicaError};
use futures_util::StreamExt as _;
use nix::sys::signal::Signal;
use proto::v1::{self, frame, task_frame, task_request::Exec};
use runtime::restic::{Restic, ResticError};
use runtime::supervisor::{OnFailure, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use tokio::process::{Child, Command};
use tonic::Streaming;

/// The names of temporary copies begin with this.
const COPY_PREFIX: &str = "backup-";
const HOOK_LIMIT: Duration = Duration::from_secs(3_600);

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Install(#[from] InstallError),
    #[error("cannot use a temporary folder")]
    Disk(#[from] io::Error),
    #[error("the connection to the leader was lost")]
    Interrupted,
}

#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error("its container is gone")]
    NoContainer,
    #[error("exit code {code}: {last_line}")]
    Exited { code: i64, last_line: String },
    #[error("it has not ended within {}", display_duration(HOOK_LIMIT))]
    TimedOut,
    #[error(transparent)]
    Access(#[from] AccessError),
}

/// A job, with all that it needs of its node.
pub(crate) struct Backup {
    scope: Scope,
    context: Context,
    job: BackupJob,
    /// The containers in which the hooks run.
    containers: BTreeMap<TaskId, ContainerId>,
}

/// Kills a hook that has not ended, so that it does not write its dump beside the next attempt.
struct RunningHook<'a> {
    backup: &'a Backup,
    process: Option<Process>,
}

/// A folder for one attempt. It is deleted even if the job is cancelled.
struct TemporaryCopy(PathBuf);

impl Backup {
    pub(super) fn new(
        scope: Scope,
        context: Context,
        job: BackupJob,
        container_of: impl Fn(TaskId) -> Option<ContainerId>,
    ) -> Backup {
        let mut containers = BTreeMap::new();
        if let BackupWork::SaveVolumes(VolumesToSave { hooks, .. }) = &job.work {
            let tasks = hooks.iter().map(|it| it.task);
            containers.extend(tasks.filter_map(|it| Some((it, container_of(it)?))));
        }

        Backup {
            scope,
            context,
            job,
            containers,
        }
    }

    /// Returns the last frame of the answer.
    pub(crate) async fn answer(&self, from_manager: &mut Streaming<v1::Frame>) -> frame::Of {
        match self.run(from_manager).await {
            Ok(Some(saved)) => frame::Of::SavedSnapshot((&saved).into()),
            Ok(None) => frame::Of::Complete(v1::Empty {}),
            Err(error) => frame::Of::Failure(describe(&error)),
        }
    }

    async fn run(
        &self,
        from_manager: &mut Streaming<v1::Frame>,
    ) -> Result<Option<SavedSnapshot>, BackupError> {
        let repository = self.job.repository.clone();
        let restic = Restic::new(repository, &self.context.run_dir, spawn_on_host)?;

        // This also finds a target that does not answer, before any data is copied.
        if !matches!(
            self.job.work,
            BackupWork::Prepare(_) | BackupWork::FindState
        ) {
            restic.remove_stale_locks().await?;
        }

        match &self.job.work {
            BackupWork::Prepare(passphrase) => restic.prepare(passphrase).await?,
            BackupWork::Forget(expired) => restic.forget(&expired.snapshots).await?,
            BackupWork::Check { reads_data } => restic.check(*reads_data).await?,
            BackupWork::FindState => {
                return Ok(restic.newest(STATE_TAG).await?.map(SavedSnapshot::of));
            }
            BackupWork::SaveState => return save_state(&restic, from_manager).await.map(Some),
            BackupWork::SaveVolumes(given) => {
                return Box::pin(self.save_volumes(&restic, given)).await.map(Some);
            }
        }
        Ok(None)
    }

    async fn save_volumes(
        &self,
        restic: &Restic,
        given: &VolumesToSave,
    ) -> Result<SavedSnapshot, BackupError> {
        let mut hook_failure = None;
        for hook in &given.hooks {
            if let Err(error) = self.run_hook(hook).await {
                hook_failure = Some(format!("`x-before-backup` of {}: {error}", hook.service));
            }
        }

        let data_root = Box::pin(self.context.docker.free_space()).await?.folder;
        let volumes = given.volumes.clone();
        let create = move || TemporaryCopy::create(&data_root, &volumes);
        let copy = on_host_thread(create).await??;

        let replica = copy.0.join("replica");
        let size_bytes = source::copy_locally(&self.context, given, &replica).await?;

        let snapshot = copy.0.join("snapshot");
        let folder = snapshot.clone();
        let volumes = given.volumes.clone();
        let empty = on_host_thread(move || arrange(&replica, &volumes, &folder)).await??;

        Ok(SavedSnapshot {
            id: restic.save_folder(&snapshot, &given.volumes).await?,
            size_bytes,
            empty,
            hook_failure,
        })
    }

    async fn run_hook(&self, hook: &BackupHook) -> Result<(), HookError> {
        let container = self.containers.get(&hook.task);
        let container = container.ok_or(HookError::NoContainer)?;

        let docker = &self.context.docker;
        let exec = Exec {
            command: hook.command.clone(),
            ..Exec::default()
        };
        let process = docker.create_exec(container, exec).await?;
        let mut running = RunningHook {
            backup: self,
            process: Some(process.clone()),
        };

        let ended = tokio::time::timeout(HOOK_LIMIT, Box::pin(run_to_end(docker, &process))).await;
        let (code, last_line) = ended.map_err(|_| HookError::TimedOut)??;
        running.process = None;

        match code {
            0 => Ok(()),
            _ => Err(HookError::Exited { code, last_line }),
        }
    }
}

/// Starts restic where it sees the files as Docker Engine does.
pub(super) fn spawn_on_host(command: &mut Command) -> io::Result<Child> {
    let runtime = tokio::runtime::Handle::current();

    in_host_namespace(|| {
        let _entered = runtime.enter();
        command.spawn()
    })?
}

async fn save_state(
    restic: &Restic,
    from_manager: &mut Streaming<v1::Frame>,
) -> Result<SavedSnapshot, BackupError> {
    let mut file = Vec::new();
    loop {
        let frame = from_manager.message().await.ok().flatten();
        match frame.and_then(|it| it.of) {
            Some(frame::Of::Content(piece)) => file.extend(piece),
            Some(frame::Of::Complete(v1::Empty {})) => break,
            Some(_) | None => return Err(BackupError::Interrupted),
        }
    }

    let id = restic.save_file(STATE_FILE, &file, STATE_TAG).await?;
    Ok(SavedSnapshot {
        size_bytes: file.len() as u64,
        ..SavedSnapshot::of(id)
    })
}

/// Returns the exit code, and the last line of the output.
async fn run_to_end(docker: &Docker, process: &Process) -> Result<(i64, String), AccessError> {
    let mut output = docker.attach(process).await?.output;

    let mut last_line = String::new();
    while let Some(piece) = output.next().await {
        if let task_frame::Of::Data(bytes) | task_frame::Of::StandardError(bytes) = piece?
            && let Some(line) = String::from_utf8_lossy(&bytes).trim().lines().last()
        {
            last_line = one_line(line);
        }
    }

    Ok((docker.exit_code(process).await?, last_line))
}

/// Turns the replica into ordinary files, under the paths that they have in the snapshot. Returns
/// the volumes that are empty.
fn arrange(
    replica: &Path,
    volumes: &[VolumeName],
    snapshot: &Path,
) -> Result<BTreeSet<VolumeName>, BackupError> {
    let promoted = Replica::promote(replica)?;
    let mut empty = BTreeSet::new();

    for (position, volume) in volumes.iter().enumerate() {
        let place = Place {
            path: &snapshot.join(volume.path_in_snapshot()),
            // The folder is new, so nothing is in the way.
            aside: &replica.join("aside"),
        };
        copier::install(&promoted, &name_in_copy(position), place)?;

        if !has_data(place.path)? {
            empty.insert(volume.clone());
        }
    }
    Ok(empty)
}

impl Drop for RunningHook<'_> {
    fn drop(&mut self) {
        let Some(process) = self.process.take() else {
            return;
        };

        let docker = self.backup.context.docker.clone();
        let kill = async move { drop(docker.signal(&process, Signal::SIGKILL).await) };
        let scope = &self.backup.scope;
        scope.spawn_until_cancelled("backup hook", OnFailure::Log, Box::pin(kill));
    }
}

impl TemporaryCopy {
    /// Also deletes the copies that a crash or a power cut has left.
    fn create(data_root: &Path, volumes: &[VolumeName]) -> Result<TemporaryCopy, BackupError> {
        let copies = copies_folder(data_root, volumes)?;

        for entry in fs::read_dir(&copies).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(COPY_PREFIX) {
                drop(fs::remove_dir_all(entry.path()));
            }
        }

        let folder = copies.join(format!("{COPY_PREFIX}{:016x}", runtime::clock::seed()));
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&folder)?;
        Ok(TemporaryCopy(folder))
    }
}

impl Drop for TemporaryCopy {
    fn drop(&mut self) {
        // The thread runs without its future.
        let folder = std::mem::take(&mut self.0);
        drop(on_host_thread(move || fs::remove_dir_all(folder)));
    }
}
