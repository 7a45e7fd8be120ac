//! Finds the containers of `docker compose`, stops them for a takeover, and starts them again.

use super::convert::TASK_LABEL;
use super::names::{self, NameError};
use super::volume_files::name_of;
use super::{Docker, allow_missing, health_checks};
use crate::engine::mount_namespace::prefer_host_namespace;
use crate::engine::{EngineError, EngineResult};
use bollard::models::{
    ContainerSummary, ContainerUpdateBody, HealthStatusEnum, MountPoint, RestartPolicy,
};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListNetworksOptionsBuilder, StartContainerOptions,
    StopContainerOptions,
};
use common::image::ImageRef;
use common::network::Subnet;
use common::service::STACK_LABEL;
use common::stack::compose_project::{
    ComposeContainer, ComposeData, ComposeProject, RESTART_NEVER, ReplacedContainer,
};
use common::volume::writers::is_data;
use futures_util::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

pub(super) const PROJECT_LABEL: &str = "com.docker.compose.project";
const DIRECTORY_LABEL: &str = "com.docker.compose.project.working_dir";
const FILES_LABEL: &str = "com.docker.compose.project.config_files";
const ENV_FILES_LABEL: &str = "com.docker.compose.project.environment_file";
pub(super) const SERVICE_LABEL: &str = "com.docker.compose.service";
/// This leaves out `docker compose run`, and all containers that have the other labels only because
/// Compose has built their image.
pub(super) const OF_COMPOSE_UP: &str = "com.docker.compose.oneoff=False";

/// A user waits for the sizes, and a folder of photos would take minutes.
const MEASURE_LIMIT: Duration = Duration::from_secs(3);

impl Docker {
    /// Returns all projects. Of their containers, it finds out only the names and whether they run.
    pub(crate) async fn compose_projects(&self) -> EngineResult<Vec<ComposeProject>> {
        let mut projects = BTreeMap::new();

        for summary in self.containers_with(&[OF_COMPOSE_UP]).await? {
            let label = |name: &str| {
                let value = summary.labels.as_ref().and_then(|it| it.get(name));
                value.cloned().unwrap_or_default()
            };

            // The newest container comes first, and has the files of the last `docker compose up`.
            let new = || ComposeProject {
                name: label(PROJECT_LABEL),
                directory: label(DIRECTORY_LABEL),
                files: paths(&label(FILES_LABEL)),
                env_files: paths(&label(ENV_FILES_LABEL)),
                ..ComposeProject::default()
            };
            let project = projects.entry(label(PROJECT_LABEL)).or_insert_with(new);

            project.containers.push(ComposeContainer {
                id: summary.id.clone().unwrap_or_default(),
                name: name_of(&summary).to_owned(),
                service: label(SERVICE_LABEL),
                is_running: is_running(&summary),
                ..ComposeContainer::default()
            });
        }
        Ok(projects.into_values().collect())
    }

    /// Returns one project, with all that a takeover needs to know.
    pub(crate) async fn compose_project(&self, name: &str) -> EngineResult<Option<ComposeProject>> {
        let all = self.compose_projects().await?;
        let Some(mut project) = all.into_iter().find(|it| it.name == name) else {
            return Ok(None);
        };

        let details = project.containers.iter_mut().map(|it| self.add_details(it));
        for result in join_all(details).await {
            result?;
        }

        project.subnets = self.subnets_of_project(name).await?;
        Ok(Some(project))
    }

    /// Stops the containers for good, and renames them. They must be sorted by level. It can be
    /// repeated.
    pub(crate) async fn stop_replaced(&self, containers: &[ReplacedContainer]) -> EngineResult {
        let client = self.client().await?;
        Box::pin(self.protect_volumes_in_use()).await?;

        for container in containers {
            let update = client.update_container(&container.id, with_policy(RESTART_NEVER));
            self.quickly(Box::pin(async { allow_missing(update.await) }))
                .await?;
        }

        // Each container has its own grace period, so these calls have no time limit.
        for level in containers.chunk_by(|a, b| a.level == b.level).rev() {
            let stops = level.iter().map(|it| {
                tracing::info!(container = %it.name, "stopping a container of Docker Compose");
                client.stop_container(&it.id, None::<StopContainerOptions>)
            });

            for result in join_all(stops).await {
                allow_missing(result).map_err(|it| self.error(it))?;
            }
        }

        for container in containers {
            self.rename(container, &container.replaced_name()).await?;
        }
        Ok(())
    }

    /// A container that a user has removed needs no name.
    async fn rename(&self, container: &ReplacedContainer, name: &str) -> EngineResult {
        let client = self.client().await?;

        match Box::pin(names::give_name(&client, &container.id, name)).await {
            Err(NameError::Engine(error)) => {
                allow_missing::<()>(Err(error)).map_err(|it| self.error(it))
            }
            result => result.map_err(|error| EngineError::Refused {
                detail: error.to_string(),
            }),
        }
    }

    /// Undoes [`Docker::stop_replaced`]. It can be repeated.
    pub(crate) async fn restore_replaced(
        &self,
        stack: &str,
        containers: &[ReplacedContainer],
    ) -> EngineResult {
        // The managers give up the tasks of a node that is cut off, so only the node is certain.
        let of_stack = format!("{STACK_LABEL}={stack}");
        let tasks = self.containers_with(&[TASK_LABEL, &of_stack]).await?;
        if let Some(task) = tasks.iter().find(|it| is_running(it)) {
            let detail = format!("the task {} still runs", name_of(task));
            return Err(EngineError::Refused { detail });
        }

        // One container that cannot start must not keep the others down.
        let mut result = Ok(());
        for container in containers {
            result = result.and(self.restore(container).await);
        }
        result
    }

    async fn restore(&self, container: &ReplacedContainer) -> EngineResult {
        let client = self.client().await?;
        let id = &container.id;
        self.rename(container, &container.name).await?;

        let update = client.update_container(id, with_policy(&container.restart_policy));
        self.quickly(Box::pin(async { allow_missing(update.await) }))
            .await?;

        if container.was_running {
            let start = client.start_container(id, None::<StartContainerOptions>);
            start.await.map_err(|it| self.error(it))?;
        }
        Ok(())
    }

    pub(super) async fn containers_with(
        &self,
        labels: &[&str],
    ) -> EngineResult<Vec<ContainerSummary>> {
        let filters = HashMap::from([("label", labels.to_vec())]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&filters);

        let client = self.client().await?;
        self.quickly(client.list_containers(Some(options.build())))
            .await
    }

    async fn add_details(&self, container: &mut ComposeContainer) -> EngineResult {
        let client = self.client().await?;
        let inspection = Box::pin(health_checks::inspect(&client, &container.id));
        let inspected = self.quickly(inspection).await?;

        let health = inspected.state.and_then(|it| it.health?.status);
        container.is_unhealthy = health == Some(HealthStatusEnum::UNHEALTHY);

        let policy = inspected.host_config.and_then(|it| it.restart_policy);
        container.restart_policy = describe_policy(&policy.unwrap_or_default());

        let config = inspected.config.unwrap_or_default();
        container.hostname = config.hostname.unwrap_or_default();

        let image_name = config.image.and_then(|it| it.parse().ok());
        if let (Some(name), Some(id)) = (image_name, inspected.image) {
            container.image = self.version_of(name, &id).await?;
        }

        let mounts = inspected.mounts.into_iter().flatten();
        let measured = join_all(mounts.map(data_of)).await;
        container.data = measured.into_iter().flatten().collect();
        Ok(())
    }

    /// Adds the digest of the image with this ID to the name. That of a registry is best, because
    /// nodes of other platforms can pull it.
    async fn version_of(&self, name: ImageRef, id: &str) -> EngineResult<Option<ImageRef>> {
        let Some((repository, _)) = name.repository_and_tag() else {
            return Ok(Some(name));
        };
        let Some(image) = self.inventory().await?.remove(id) else {
            return Ok(None);
        };

        let of_registry = image.digests(repository).find(|it| *it != image.version);
        Ok(name.with_digest(of_registry.unwrap_or(&image.version)))
    }

    async fn subnets_of_project(&self, name: &str) -> EngineResult<Vec<Subnet>> {
        let filters = HashMap::from([("label", vec![format!("{PROJECT_LABEL}={name}")])]);
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();

        let client = self.client().await?;
        let networks = self.quickly(client.list_networks(Some(options))).await?;

        let ranges = networks
            .into_iter()
            .filter_map(|it| it.ipam?.config)
            .flatten();
        Ok(ranges.filter_map(|it| it.subnet?.parse().ok()).collect())
    }
}

fn paths(label: &str) -> Vec<String> {
    label.split_terminator(',').map(str::to_owned).collect()
}

pub(super) fn is_running(container: &ContainerSummary) -> bool {
    use bollard::models::ContainerSummaryStateEnum::{PAUSED, RESTARTING, RUNNING};
    matches!(container.state, Some(RUNNING | PAUSED | RESTARTING))
}

fn describe_policy(policy: &RestartPolicy) -> String {
    let name = policy.name.map(|it| it.to_string()).unwrap_or_default();

    match policy.maximum_retry_count {
        _ if name.is_empty() => RESTART_NEVER.to_owned(),
        Some(count @ 1..) => format!("{name}:{count}"),
        Some(_) | None => name,
    }
}

pub(super) fn with_policy(text: &str) -> ContainerUpdateBody {
    let (name, count) = text.split_once(':').unwrap_or((text, ""));

    ContainerUpdateBody {
        restart_policy: Some(RestartPolicy {
            name: name.parse().ok(),
            maximum_retry_count: count.parse().ok(),
        }),
        ..ContainerUpdateBody::default()
    }
}

/// Returns `None` unless the container can write data there.
async fn data_of(mount: MountPoint) -> Option<ComposeData> {
    let path = mount.source.unwrap_or_default();
    let source = mount.name.unwrap_or_else(|| path.clone());
    if mount.rw == Some(false) || !is_data(&source) {
        return None;
    }

    // A file system on the network may hang, so this does not rely on the thread to end in time.
    let deadline = Instant::now() + MEASURE_LIMIT;
    let measure = move || prefer_host_namespace(|| bytes_below(Path::new(&path), deadline));
    let measured = timeout_at(deadline, tokio::task::spawn_blocking(measure)).await;

    Some(ComposeData {
        source,
        target: mount.destination?,
        bytes: measured.ok().and_then(Result::ok).flatten(),
    })
}

/// Returns the size of all files, or `None` if it cannot count them in time.
fn bytes_below(path: &Path, deadline: Instant) -> Option<u64> {
    let mut bytes = 0;
    let mut open = vec![path.canonicalize().ok()?];

    while let Some(path) = open.pop() {
        if Instant::now() > deadline {
            return None;
        }

        match fs::symlink_metadata(&path) {
            Ok(it) if it.is_dir() => {
                open.extend(fs::read_dir(path).ok()?.flatten().map(|it| it.path()))
            }
            Ok(it) => bytes += it.len(),
            // The application runs, and has just deleted it.
            Err(_) => {}
        }
    }
    Some(bytes)
}
