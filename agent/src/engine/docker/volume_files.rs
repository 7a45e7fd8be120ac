//! Where the files of volumes are, and which containers write to them.

use super::convert::{NODE_LABEL, TASK_LABEL};
use super::prune_protection::{folder_of_volume, is_plain, linked_folder, on_host};
use super::{Docker, compose_projects, health_checks};
use crate::engine::mount_namespace::prefer_host_namespace;
use crate::engine::mount_points::has_data;
use crate::engine::{EngineError, EngineResult};
use bollard::errors::Error;
use bollard::models::{ContainerStateStatusEnum, ContainerSummary, VolumeCreateRequest};
use bollard::models::{ContainerSummaryStateEnum, MountPoint};
use bollard::query_parameters::ListContainersOptionsBuilder;
use common::NodeId;
use common::time::millis;
use common::volume::writers::{RunningWriter, WritableMount};
use common::volume::{NamedVolume, NamedVolumes, VolumeInstance, bound_folder};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A container that has been started, and may write to some files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub(crate) name: String,
    /// The engine's text for the time of the last start.
    pub(crate) started_at: String,
    /// It is `None` if the container has ended.
    pub(crate) pid: Option<u32>,
}

/// A container that mounts some files, in whichever state it is.
#[derive(Debug)]
pub(crate) struct MountingContainer {
    pub(crate) name: String,
    pub(crate) is_running: bool,
    pub(crate) is_task: bool,
    /// It has the files as a named volume.
    pub(crate) has_named_volume: bool,
}

impl Docker {
    /// Returns the folder of a named volume, or `None` if the volume does not exist.
    ///
    /// The folder may [move](super::prune_protection) when the first service gets the volume, and
    /// when the last one is removed.
    pub(crate) async fn volume_path(&self, name: &str) -> EngineResult<Option<PathBuf>> {
        let volume = self.inspect_volume(name).await?;
        volume.map(plain_folder).transpose()
    }

    /// Whether the volume exists, and the engine mounts something in its place when a container
    /// starts, such as an NFS share. Then it has no folder that skep could look into.
    pub(super) async fn is_mounted_on_demand(&self, name: &str) -> EngineResult<bool> {
        let volume = self.inspect_volume(name).await?;
        Ok(volume.is_some_and(|it| !is_plain(&it) && folder_bound_by(&it).is_none()))
    }

    /// Returns the `device` of an existing volume as a path. That of an NFS share doesn't exist.
    pub(crate) async fn device_of(&self, name: &str) -> EngineResult<Option<PathBuf>> {
        let volume = self.inspect_volume(name).await?;
        let device = volume.and_then(|mut it| it.options.remove("device"));

        // The engine resolves a relative path in its working directory, which is the root.
        Ok(device.map(|it| Path::new("/").join(it)))
    }

    /// Returns the folder that a named volume binds, if it exists and does so.
    pub(crate) async fn bound_folder_of(&self, name: &str) -> EngineResult<Option<PathBuf>> {
        let volume = self.inspect_volume(name).await?;
        Ok(volume.as_ref().and_then(folder_bound_by))
    }

    pub(super) async fn inspect_volume(
        &self,
        name: &str,
    ) -> EngineResult<Option<bollard::models::Volume>> {
        let client = self.client().await?;
        let inspected = async { unless_missing(client.inspect_volume(name).await) };
        self.quickly(Box::pin(inspected)).await
    }

    /// Creates a named volume unless it exists, protects it from prunes, and returns its folder.
    pub(crate) async fn create_plain_volume(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        driver_options: &BTreeMap<String, String>,
    ) -> EngineResult<PathBuf> {
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver_opts: Some(driver_options.clone().into_iter().collect()),
            labels: Some(labels.clone().into_iter().collect()),
            ..Default::default()
        };

        let volume = self.create_protected_volume(request).await?;
        self.protect(&volume);
        plain_folder(volume)
    }

    pub(super) async fn list_writers(&self, node: NodeId) -> EngineResult<Vec<RunningWriter>> {
        let client = self.client().await?;
        let running = ListContainersOptionsBuilder::new().build();
        let containers = self.quickly(client.list_containers(Some(running))).await?;

        let mut writers: Vec<RunningWriter> = containers
            .into_iter()
            .map(|it| running_writer(it, node))
            .collect();
        writers.retain(|it| !it.mounts.is_empty());

        // After a pull has moved a tag, the list has only the ID of the container's image.
        for writer in writers
            .iter_mut()
            .filter(|it| it.task.is_none() && it.image.starts_with("sha256:"))
        {
            let inspected =
                async { unless_missing(health_checks::inspect(&client, &writer.container).await) };
            let inspected = self.quickly(Box::pin(inspected)).await?;

            if let Some(name) = inspected.and_then(|it| it.config?.image) {
                writer.image = name;
            }
        }
        Ok(writers)
    }

    /// Returns the containers with a writable mount at or below one of the paths, also those
    /// of users. A mount above a path does not count: tools such as file browsers have those.
    pub(crate) async fn writers_of(&self, paths: &[PathBuf]) -> EngineResult<Vec<Writer>> {
        let client = self.client().await?;
        let all = ListContainersOptionsBuilder::new().all(true).build();
        let containers = self.quickly(client.list_containers(Some(all))).await?;

        let mut sources = paths.to_vec();
        for (source, folder) in self.bound_folders().await? {
            if paths.iter().any(|it| folder.starts_with(it)) {
                sources.push(source);
            }
        }

        let mut writers = Vec::new();
        for container in containers.iter().filter(|it| writes_to(it, &sources)) {
            let id = container.id.as_deref().unwrap_or_default();

            // Unlike the list, an inspection waits for a start that is in progress.
            let inspected = async { unless_missing(health_checks::inspect(&client, id).await) };
            let Some(state) = self
                .quickly(Box::pin(inspected))
                .await?
                .and_then(|it| it.state)
            else {
                continue;
            };

            let pid = state
                .pid
                .and_then(|it| u32::try_from(it).ok())
                .filter(|it| *it > 0);
            if state.status == Some(ContainerStateStatusEnum::CREATED) {
                continue;
            }

            writers.push(Writer {
                name: name_of(container).to_owned(),
                started_at: state.started_at.unwrap_or_default(),
                pid,
            });
        }
        Ok(writers)
    }

    /// Returns the containers with any mount at or below one of the paths.
    pub(crate) async fn containers_using(
        &self,
        paths: &[PathBuf],
    ) -> EngineResult<Vec<MountingContainer>> {
        let client = self.client().await?;
        let all = ListContainersOptionsBuilder::new().all(true).build();
        let containers = self.quickly(client.list_containers(Some(all))).await?;
        let bound = self.bound_folders().await?;

        let is_inside = |mount: &&MountPoint| {
            let source = PathBuf::from(mount.source.as_deref().unwrap_or_default());
            let folder = bound.get(&source).unwrap_or(&source);
            paths.iter().any(|it| folder.starts_with(it))
        };

        let mut users = Vec::new();
        for container in &containers {
            let mounts = Vec::from_iter(container.mounts.iter().flatten().filter(is_inside));
            if mounts.is_empty() {
                continue;
            }

            use ContainerSummaryStateEnum::{CREATED, DEAD, EXITED};
            users.push(MountingContainer {
                name: name_of(container).to_owned(),
                is_running: !matches!(container.state, Some(CREATED | EXITED | DEAD)),
                is_task: container
                    .labels
                    .as_ref()
                    .is_some_and(|it| it.contains_key(TASK_LABEL)),
                has_named_volume: mounts.iter().any(|it| it.name.is_some()),
            });
        }
        Ok(users)
    }

    /// Fails if the container has started meanwhile.
    pub(crate) async fn remove_stopped_container(&self, name: &str) -> EngineResult<()> {
        let client = self.client().await?;
        let removed = async { unless_missing(client.remove_container(name, None).await) };
        self.quickly(Box::pin(removed)).await.map(drop)
    }

    /// Returns the paths on the node that any container may write to, also one that is stopped.
    pub(crate) async fn writable_paths(&self) -> EngineResult<Vec<PathBuf>> {
        let client = self.client().await?;
        let all = ListContainersOptionsBuilder::new().all(true).build();
        let containers = self.quickly(client.list_containers(Some(all))).await?;
        let bound = self.bound_folders().await?;

        let mounts = containers.into_iter().filter_map(|it| it.mounts).flatten();
        let writable = mounts.filter(|it| it.rw != Some(false));
        let sources = writable.filter_map(|it| it.source).map(PathBuf::from);
        Ok(sources
            .map(|it| bound.get(&it).cloned().unwrap_or(it))
            .collect())
    }

    /// For a volume that binds a folder or links to one, a container lists only the engine's own
    /// path. Returns the folder for each such path.
    pub(super) async fn bound_folders(&self) -> EngineResult<BTreeMap<PathBuf, PathBuf>> {
        let volumes = Box::pin(self.local_volumes()).await?;

        let with_folder = |volume: &bollard::models::Volume| {
            let folder = folder_bound_by(volume).or_else(|| linked_folder(volume))?;
            Some((PathBuf::from(&volume.mountpoint), folder))
        };
        Ok(on_host(|| volumes.iter().filter_map(with_folder).collect()))
    }
}

/// Finds out which instance each volume is, and whether it has files.
pub(super) async fn look_into_all(mut volumes: Vec<bollard::models::Volume>) -> NamedVolumes {
    let unknown = volumes
        .iter()
        .map(|it| (it.name.clone(), NamedVolume::default()));
    let mut all: NamedVolumes = unknown.collect();

    // The files of the others are somewhere else, and are mounted only while a container runs.
    volumes.retain(is_plain);

    let look = move || -> NamedVolumes {
        let found = volumes
            .iter()
            .map(|it| (it.name.clone(), look_into(it.mountpoint.as_ref())));
        found.collect()
    };
    let looked = tokio::task::spawn_blocking(move || prefer_host_namespace(look)).await;
    all.extend(looked.expect("it does not panic"));
    all
}

/// `files` is the folder of a named volume in the engine's data root.
pub(crate) fn look_into(files: &Path) -> NamedVolume {
    NamedVolume {
        instance: instance_of(files),
        is_empty: files.is_dir() && has_data(files).is_ok_and(|it| !it),
    }
}

/// An installation replaces the folder with the files, but not the one around it. The engine's own
/// `CreatedAt` is of no use: in older versions, it changes with the files.
fn instance_of(files: &Path) -> Option<VolumeInstance> {
    let folder = folder_of_volume(files)?;
    let status = statx(CWD, folder, AtFlags::empty(), StatxFlags::BTIME).ok()?;
    if !StatxFlags::from_bits_retain(status.stx_mask).contains(StatxFlags::BTIME) {
        return None;
    }

    let created = status.stx_btime;
    let created = Duration::new(created.tv_sec.unsigned_abs(), created.tv_nsec);
    Some(VolumeInstance(millis(created)))
}

fn running_writer(container: ContainerSummary, node: NodeId) -> RunningWriter {
    let name = name_of(&container).to_owned();
    let mounts = writable_mounts(&container);
    let mut labels = container.labels.unwrap_or_default();

    let mut task = None;
    if labels.get(NODE_LABEL) == Some(&node.to_string()) {
        task = labels.get(TASK_LABEL).and_then(|it| it.parse().ok());
    }

    RunningWriter {
        container: name,
        task,
        compose_service: labels.remove(compose_projects::SERVICE_LABEL),
        image: container.image.unwrap_or_default(),
        mounts,
    }
}

/// A volume counts under its name and under its folder, which a bind mount can have too.
pub(super) fn writable_mounts(container: &ContainerSummary) -> Vec<WritableMount> {
    let all = container.mounts.iter().flatten();

    let mut mounts = Vec::new();
    for mount in all.filter(|it| it.rw != Some(false)) {
        for source in mount.name.iter().chain(&mount.source) {
            mounts.push(WritableMount {
                source: source.clone(),
                target: mount.destination.clone().unwrap_or_default(),
            });
        }
    }
    mounts
}

pub(super) fn name_of(container: &ContainerSummary) -> &str {
    let name = container
        .names
        .iter()
        .flatten()
        .next()
        .or(container.id.as_ref());
    name.map_or("", |it| it.trim_start_matches('/'))
}

fn writes_to(container: &ContainerSummary, paths: &[PathBuf]) -> bool {
    let writable = container
        .mounts
        .iter()
        .flatten()
        .filter(|it| it.rw != Some(false));
    let mut sources = writable.filter_map(|it| it.source.as_deref());
    sources.any(|source| paths.iter().any(|it| Path::new(source).starts_with(it)))
}

/// The folder of a volume with a driver or options is only where something else gets mounted.
fn plain_folder(volume: bollard::models::Volume) -> EngineResult<PathBuf> {
    if let Some(folder) = folder_bound_by(&volume) {
        return Ok(folder);
    }
    if !is_plain(&volume) {
        let detail = format!(
            "volume {} has a driver or options, so skep cannot copy it",
            volume.name
        );
        return Err(EngineError::Refused { detail });
    }

    let linked = on_host(|| linked_folder(&volume));
    Ok(linked.unwrap_or_else(|| PathBuf::from(volume.mountpoint)))
}

fn folder_bound_by(volume: &bollard::models::Volume) -> Option<PathBuf> {
    let options = volume.options.clone().into_iter().collect();
    let folder = bound_folder(&options).filter(|_| volume.driver == "local");
    folder.map(PathBuf::from)
}

fn unless_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Error::DockerResponseServerError {
            status_code: 404, ..
        }) => Ok(None),
        Err(error) => Err(error),
    }
}
