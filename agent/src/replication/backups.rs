//! Carries out the jobs of backups, which the leader sends one after the other.
//!
//! restic needs too long to read files while their writers are frozen. So the volumes are first
//! brought to a consistent point, like a standby, and restic saves a [`view`] of that. Only files
//! that are likely to change are copied for it ([`staging`]). The others are checked afterwards.

mod staging;
mod view;

use super::source::{self, SourceError};
use super::{Context, FREE_BYTES_MIN, describe, free_bytes, on_host_thread};
use crate::engine::EngineError;
use crate::engine::docker::{AccessError, Docker, Process};
use crate::engine::mount_namespace::in_host_namespace;
use agent_core::container::ContainerId;
use agent_core::replication::backup_attempts::{ATTEMPTS_MAX, copies_whole};
use common::TaskId;
use common::backup::{
    BackupHook, BackupId, BackupJob, BackupWork, STATE_FILE, STATE_TAG, SavedSnapshot,
    UNVERIFIED_TAG, VolumesToSave,
};
use common::formats::text::one_line;
use common::formats::units::display_duration;
use common::volume::{VolumeKind, VolumeName};
use copier::{InstallError, ReplicaError, SendError};
use futures_util::StreamExt as _;
use nix::sys::signal::Signal;
use proto::v1::{self, frame, task_frame, task_request::Exec};
use restic::{Restic, ResticError};
use runtime::supervisor::{OnFailure, Scope};
use staging::{Disk, Places, StagedVolume, Staging};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};
use tonic::Streaming;
use view::View;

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
    #[error(transparent)]
    Survey(#[from] SendError),
    #[error(
        "old files were changed or deleted during each of {ATTEMPTS_MAX} attempts (choose a quieter \
         time with `skep backup setup --schedule`, or free enough space for a copy of the data)"
    )]
    KeepsChanging,
    #[error("the disk for the backups is not mounted at {}", .0.display())]
    NoDisk(PathBuf),
    #[error("{on_own_disk}; a copy in Docker's data root has failed too")]
    NoPlace {
        on_own_disk: String,
        source: Box<BackupError>,
    },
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

/// The volumes as they were at one moment.
struct Point {
    _staging: Staging,
    volumes: Vec<StagedVolume>,
    size_bytes: u64,
}

/// How an attempt to save volumes has ended.
enum Attempt {
    Saved(SavedSnapshot),
    /// Files that had stayed in place could not be used. These volumes are now to be copied whole.
    Spoiled(Vec<VolumeName>),
}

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
        let answer = self.run(from_manager).await;
        answer.unwrap_or_else(|error| frame::Of::Failure(describe(&error)))
    }

    async fn run(&self, from_manager: &mut Streaming<v1::Frame>) -> Result<frame::Of, BackupError> {
        let repository = self.job.repository.clone();
        let location = repository.location.to_string();
        if repository.location.is_folder()
            && let Some(mount_point) = self.context.find_unmounted(location.as_ref()).await
        {
            return Err(BackupError::NoDisk(mount_point));
        }

        let restic = Restic::new(repository, &self.context.run_dir, spawn_on_host)?;

        // This also finds a target that does not answer, before any data is copied.
        if !matches!(
            self.job.work,
            BackupWork::Prepare(_) | BackupWork::FindState | BackupWork::List
        ) {
            restic.remove_stale_locks().await?;
        }

        let saved = |it: SavedSnapshot| frame::Of::SavedSnapshot((&it).into());
        match &self.job.work {
            BackupWork::Prepare(passphrase) => restic.prepare(passphrase).await?,
            BackupWork::Forget(expired) => restic.forget(&expired.snapshots).await?,
            BackupWork::Check { reads_data } => {
                if let Some(errors) = restic.check(*reads_data).await? {
                    return Ok(frame::Of::RepositoryDamage(errors));
                }
            }
            BackupWork::FindState => {
                if let Some(id) = restic.newest(STATE_TAG).await? {
                    return Ok(saved(SavedSnapshot::of(id)));
                }
            }
            BackupWork::List => {
                let listed = restic.snapshot_ids().await?;
                let ids = listed.iter().map(ToString::to_string).collect();
                return Ok(frame::Of::SnapshotIds(v1::SnapshotIds { ids }));
            }
            BackupWork::SaveState => return save_state(&restic, from_manager).await.map(saved),
            BackupWork::SaveVolumes(given) => {
                return Box::pin(self.save_volumes(&restic, given)).await.map(saved);
            }
        }
        Ok(frame::Of::Complete(v1::Empty {}))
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

        let left_out = self.find_left_out(&given.volumes).await?;
        let mut given = given.clone();
        given.volumes.retain(|it| !left_out.contains(it));
        let given = &given;

        let mut copied_whole = BTreeSet::new();
        for number in 1..=ATTEMPTS_MAX {
            let point = Box::pin(self.stage(given, &copied_whole)).await?;

            match Box::pin(self.attempt(restic, given, point, number)).await? {
                Attempt::Saved(saved) => {
                    return Ok(SavedSnapshot {
                        left_out,
                        hook_failure,
                        ..saved
                    });
                }
                Attempt::Spoiled(volumes) => copied_whole.extend(volumes),
            }
            tracing::info!(volumes = ?given.volumes, ?copied_whole, "repeating a backup");
        }
        Err(BackupError::KeepsChanging)
    }

    /// Returns the bound volumes that would make the backup or the restore of the others fail.
    async fn find_left_out(
        &self,
        volumes: &[VolumeName],
    ) -> Result<BTreeSet<VolumeName>, BackupError> {
        let docker = &self.context.docker;
        let mut left_out = BTreeSet::new();

        for name in volumes.iter().filter(|it| it.kind() == VolumeKind::Named) {
            if let Some(folder) = Box::pin(docker.bound_folder_of(name.as_str())).await?
                && on_host_thread(move || has_symlink_or_mount(&folder)).await?
            {
                left_out.insert(name.clone());
            }
        }

        // Without others, there is nothing to lose by trying.
        if left_out.len() == volumes.len() {
            left_out.clear();
        }
        Ok(left_out)
    }

    /// Falls back to the data root, because a volume's disk may lack room, hard links or owners.
    async fn stage(
        &self,
        given: &VolumesToSave,
        copied_whole: &BTreeSet<VolumeName>,
    ) -> Result<Point, BackupError> {
        let create_on = |disk| self.create_staging(given, copied_whole, disk);
        let staging = create_on(Disk::OfVolume).await?;
        if staging.is_all_in_data_root {
            return self.fill(staging, given).await;
        }

        let on_own_disk = match self.fill(staging, given).await {
            ended @ (Ok(_) | Err(BackupError::Source(SourceError::TooBusy(_)))) => return ended,
            Err(error) => describe(&error),
        };
        tracing::info!(error = on_own_disk, "staging a backup in the data root");

        let in_data_root = async { self.fill(create_on(Disk::OfDataRoot).await?, given).await };
        in_data_root.await.map_err(|error| BackupError::NoPlace {
            on_own_disk,
            source: Box::new(error),
        })
    }

    async fn fill(&self, staging: Staging, given: &VolumesToSave) -> Result<Point, BackupError> {
        let copies = staging.copies.clone();
        let size_bytes = source::copy_locally(&self.context, &copies, given.max_pause).await?;
        let volumes = on_host_thread(move || staging::promote(copies)).await??;

        Ok(Point {
            _staging: staging,
            volumes,
            size_bytes,
        })
    }

    async fn create_staging(
        &self,
        given: &VolumesToSave,
        copied_whole: &BTreeSet<VolumeName>,
        preferred: Disk,
    ) -> Result<Staging, BackupError> {
        let mut volumes = Vec::new();
        for name in &given.volumes {
            let instance = given.instances.get(name).copied();
            let path = source::locate_data(&self.context, name, instance)
                .await?
                .path;
            source::check_current(&self.context, std::slice::from_ref(&path)).await?;
            volumes.push((name.clone(), path));
        }

        let docker = &self.context.docker;
        let places = Places {
            data_root: Box::pin(docker.free_space()).await?.folder,
            run_dir: self.context.run_dir.clone(),
            writable: Box::pin(docker.writable_paths()).await?,
            preferred,
        };
        let copied_whole = copied_whole.clone();
        on_host_thread(move || Staging::create(volumes, &copied_whole, &places)).await?
    }

    async fn attempt(
        &self,
        restic: &Restic,
        given: &VolumesToSave,
        point: Point,
        number: u32,
    ) -> Result<Attempt, BackupError> {
        let Point {
            _staging,
            volumes,
            size_bytes,
        } = point;
        if let Some(spoiled) = find_spoiled(&volumes, number).await? {
            return Ok(spoiled);
        }

        let has_stubs = volumes.iter().any(StagedVolume::has_stubs);
        let to_mount = volumes.clone();
        let run_dir = self.context.run_dir.clone();
        let view = match on_host_thread(move || View::mount(&to_mount, &run_dir)).await? {
            Err(error) if has_stubs => {
                tracing::warn!(%error, "cannot read files in place with overlayfs");
                return Ok(Attempt::Spoiled(given.volumes.clone()));
            }
            mounted => mounted?,
        };

        let empty = volumes.iter().filter(|it| it.is_empty);
        let empty = empty.map(|it| it.copy.name.clone()).collect();
        let saved = |id| {
            Attempt::Saved(SavedSnapshot {
                size_bytes,
                empty,
                ..SavedSnapshot::of(id)
            })
        };

        let spawn = |command: &mut Command| view.spawn(command);
        if !has_stubs {
            return Ok(saved(
                restic
                    .save_folder(&view.folder, &given.volumes, spawn)
                    .await?,
            ));
        }

        // The second tag finds the snapshot even if restic fails, and prints no ID.
        let attempt_tag = format!("skep:attempt-{:016x}", runtime::clock::seed());
        let tags = [UNVERIFIED_TAG.to_owned(), attempt_tag.clone()];
        let unverified = restic.save_folder(&view.folder, tags, spawn).await;

        // restic fails for a file that was deleted, which is only a reason for another attempt.
        let verify = async {
            let volumes = on_host_thread(move || staging::survey(volumes)).await??;
            match find_spoiled(&volumes, number).await? {
                Some(spoiled) => Ok(spoiled),
                None => Ok(saved(tag_verified(restic, unverified?, given).await?)),
            }
        };
        let attempt = verify.await;

        if !matches!(attempt, Ok(Attempt::Saved(_)))
            && let Err(error) = restic.forget_tagged(&attempt_tag).await
        {
            tracing::warn!(%error, "cannot delete the snapshot of a spoiled attempt");
        }
        attempt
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

fn has_symlink_or_mount(folder: &Path) -> bool {
    use InstallError::{MountPoint, NestedMount, NoFolder};

    let refusal = copier::is_occupied(folder).err();
    folder.is_symlink() || matches!(refusal, Some(MountPoint(_) | NestedMount(_) | NoFolder(_)))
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

/// Returns the ID that the snapshot has afterwards. Tags need an exclusive lock, and skep restores
/// by ID. So the snapshot keeps its tags while another client uses the repository.
async fn tag_verified(
    restic: &Restic,
    snapshot: BackupId,
    given: &VolumesToSave,
) -> Result<BackupId, ResticError> {
    match restic.set_tags(&snapshot, &given.volumes).await {
        Err(error) if error.is_locked() => {
            tracing::warn!(%error, %snapshot, "cannot tag a verified snapshot");
            Ok(snapshot)
        }
        tagged => tagged,
    }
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

/// Returns `None` if a view shows all volumes as they were at the point.
async fn find_spoiled(volumes: &[StagedVolume], attempt: u32) -> io::Result<Option<Attempt>> {
    let mut is_spoiled = false;
    let mut copied_whole = Vec::new();

    for volume in volumes.iter().filter(|it| it.has_stubs()) {
        let survey = &volume.survey;
        if !survey.has_changed && !survey.has_layers {
            continue;
        }
        is_spoiled = true;

        let folder = volume.copy.replica.clone();
        let free_bytes = on_host_thread(move || free_bytes(&folder)).await??;
        let free_bytes = free_bytes.saturating_sub(FREE_BYTES_MIN);
        if survey.has_layers || copies_whole(attempt, survey.in_place_bytes, free_bytes) {
            copied_whole.push(volume.copy.name.clone());
        }
    }
    Ok(is_spoiled.then_some(Attempt::Spoiled(copied_whole)))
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
