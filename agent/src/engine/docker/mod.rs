//! The client of Docker Engine. Only this module uses bollard.

mod access_error;
mod anonymous_volumes;
mod bridge_networks;
mod build;
mod compose_duplicates;
mod compose_projects;
mod convert;
mod create;
mod describe;
mod error;
mod events;
mod external_containers;
mod files;
mod firewall_backend;
mod health_checks;
mod image_digests;
mod image_flush;
mod image_folder;
mod image_version;
mod images;
mod inventory;
mod listing;
mod log_limit;
mod login;
mod logs;
mod names;
mod oom;
mod patience;
mod probe;
mod processes;
mod prune_protection;
mod pull;
mod readiness;
mod removal;
mod running_mounts;
mod volume_files;

use crate::engine::{
    ContainerEngine, EngineError, EngineEvent, EngineResult, LogLine, LogQuery, NetworkAttachments,
    OperationResult, Owner, PullProgress, within,
};
pub(crate) use access_error::AccessError;
use agent_core::container::{ContainerId, ImageRequest, ListedContainer, OperationFailure};
use agent_core::health::Health;
use async_trait::async_trait;
use bollard::models::ContainerStateStatusEnum;
use bollard::query_parameters::ListNetworksOptions;
use bollard::query_parameters::{
    ListVolumesOptionsBuilder, RemoveContainerOptionsBuilder, StartContainerOptions,
    StopContainerOptionsBuilder,
};
use bollard::{API_DEFAULT_VERSION, ClientVersion, errors::Error};
pub(crate) use build::{BuildJob, BuilderError};
use common::image::registry::RegistryCredentials;
use common::network::{ListeningPorts, external::ExternalContainer};
use common::task::assignment::Assignment;
use common::volume::{NamedVolumes, writers::RunningWriter};
use common::{NodeId, TaskId, image::NodeImage, node::NodeDescription};
use error::{Context, engine_error, operation_failure};
pub(crate) use files::VOLUME_PATH;
pub(crate) use image_digests::DigestError;
pub(crate) use inventory::FreeSpace;
use patience::Patience;
pub(crate) use processes::{Attached, Process};
pub(crate) use prune_protection::{LinkError, lasting_path};
pub(crate) use running_mounts::RunningMount;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{path::Path, sync::Arc, sync::OnceLock, time::Duration};
use tokio::sync::{Mutex, mpsc, watch};
pub(crate) use volume_files::{Writer, look_into};

/// Docker Engine 19.03, the oldest one that supports our requests to create containers.
const API_VERSION_MIN: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 40,
};
/// These limits only end calls that hang. They are far longer than a slow board needs, because the
/// engine continues a call that the agent has given up, and a second attempt adds to its load.
/// Pings detect a dead engine. The limit for stopping is in `agent::operations`, because it depends
/// on the grace period.
const QUICK_LIMIT: Duration = Duration::from_secs(120);
const OPERATION_LIMIT: Duration = Duration::from_secs(300);
/// bollard has one timeout for all calls, and some of them take as long as a container runs.
const CALL_LIMIT_SECONDS: u64 = 10 * 365 * 24 * 3_600;

/// The agent's access to Docker Engine. Clones share a client.
#[derive(Debug, Clone)]
pub struct Docker {
    address: String,
    /// The client is created on first use, and again after the connection was lost: the engine may
    /// have been upgraded.
    client: Arc<Mutex<Option<bollard::Docker>>>,
    inspected_images: Arc<Mutex<inventory::InspectedImages>>,
    /// The IDs of the images that are known to be on the disk. It is `None` before the first list.
    flushed_images: Arc<Mutex<Option<BTreeSet<String>>>>,
    /// Where the engine had its data when it was last asked.
    folders: Arc<Mutex<Option<inventory::EngineFolders>>>,
    /// Whether containers of an earlier membership may exist.
    has_leftovers: Arc<AtomicBool>,
    /// Whether a container may have been created since the last listing that found none.
    had_containers: Arc<AtomicBool>,
    /// The node whose containers this client has listed or created.
    node: Arc<OnceLock<NodeId>>,
    /// Whether anonymous volumes stay when their containers are removed.
    keeps_volumes: Arc<AtomicBool>,
    /// Whether the engine had no limit for logs when it was last described.
    needs_log_limit: Arc<AtomicBool>,
    /// The volumes on this node that services have. It is `None` until a leader has listed them.
    pub(crate) volumes_in_use: watch::Sender<Option<BTreeSet<String>>>,
    pub(crate) patience: Patience,
}

impl Docker {
    pub(crate) fn socket(&self) -> &Path {
        let path = self.address.strip_prefix("unix://");
        Path::new(path.unwrap_or(&self.address))
    }

    /// Does not connect yet: the engine may start later.
    pub fn new(address: &str) -> Docker {
        Docker {
            address: address.to_owned(),
            client: Arc::default(),
            inspected_images: Arc::default(),
            flushed_images: Arc::default(),
            folders: Arc::default(),
            has_leftovers: Arc::default(),
            had_containers: Arc::new(true.into()),
            node: Arc::default(),
            keeps_volumes: Arc::default(),
            needs_log_limit: Arc::default(),
            volumes_in_use: watch::Sender::default(),
            patience: Patience::default(),
        }
    }

    /// For the only daemon that uses this engine: removes the tasks of earlier memberships.
    pub fn exclusive(address: &str) -> Docker {
        Docker {
            has_leftovers: Arc::new(true.into()),
            ..Docker::new(address)
        }
    }

    async fn client(&self) -> EngineResult<bollard::Docker> {
        let mut client = self.client.lock().await;
        if let Some(client) = client.as_ref() {
            return Ok(client.clone());
        }

        let connected = within(QUICK_LIMIT, self.connect()).await?;
        Ok(client.insert(connected).clone())
    }

    /// Uses the newest API version that both sides support.
    async fn connect(&self) -> EngineResult<bollard::Docker> {
        if !self.socket().is_absolute() {
            return Err(EngineError::BadAddress {
                address: self.address.clone(),
            });
        }

        let client = bollard::Docker::connect_with_unix(
            &self.address,
            CALL_LIMIT_SECONDS,
            API_DEFAULT_VERSION,
        )
        .map_err(|error| self.error(error))?;
        let negotiated = client.negotiate_version().await;
        let client = negotiated.map_err(|error| self.error(error))?;

        if client.client_version() < API_VERSION_MIN {
            let engine = client.version().await.map_err(|error| self.error(error))?;
            let version = engine
                .version
                .unwrap_or_else(|| "of an unknown version".to_owned());
            return Err(EngineError::TooOld { version });
        }

        Ok(client)
    }

    fn error(&self, error: Error) -> EngineError {
        engine_error(&self.address, &error)
    }

    /// Runs a request that a working engine answers at once.
    async fn quickly<T>(&self, request: impl Future<Output = Result<T, Error>>) -> EngineResult<T> {
        within(QUICK_LIMIT, async {
            request.await.map_err(|error| self.error(error))
        })
        .await
    }

    async fn client_for_task(&self) -> OperationResult<bollard::Docker> {
        self.client()
            .await
            .map_err(|error| engine_unreachable(&error))
    }

    fn failure(&self, context: Context) -> impl Fn(Error) -> OperationFailure {
        move |error| operation_failure(context, &error)
    }

    pub(crate) async fn pull_with_login(
        &self,
        request: &ImageRequest,
        login: Option<RegistryCredentials>,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        let client = self.client_for_task().await?;
        pull::pull(&client, &self.patience, request, login, progress).await?;

        let flushed = Box::pin(self.flush_images()).await;
        flushed.map_err(|error| engine_unreachable(&error))
    }

    /// Returns the names of all volumes of the driver `local`, including anonymous volumes.
    pub(crate) async fn local_volume_names(&self) -> EngineResult<BTreeSet<String>> {
        let volumes = self.local_volumes().await?;
        Ok(volumes.into_iter().map(|it| it.name).collect())
    }

    async fn local_volumes(&self) -> EngineResult<Vec<bollard::models::Volume>> {
        let client = self.client().await?;

        // The engine would query other drivers one by one, and one that hangs would block the list.
        let filters = HashMap::from([("driver", vec!["local"])]);
        let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
        let list = self.quickly(client.list_volumes(Some(options))).await?;
        Ok(list.volumes.unwrap_or_default())
    }

    /// Unlike [`ContainerEngine::start`], this also starts a container that has run before.
    pub(crate) async fn start_in_any_state(
        &self,
        container: &ContainerId,
    ) -> OperationResult<Health> {
        let client = self.client_for_task().await?;
        within_operation(async {
            let started = client
                .start_container(&container.0, None::<StartContainerOptions>)
                .await;
            started.map_err(self.failure(Context::Other))?;

            // The container is running now, so an error below must not count as a failed start.
            let health = health_checks::inspect_health(&client, &container.0).await;
            health.map_err(|error| match self.failure(Context::Other)(error) {
                OperationFailure::Refused { detail } => {
                    OperationFailure::EngineUnreachable { detail }
                }
                failure => failure,
            })
        })
        .await
    }

    /// Returns the PID of the container's first process, if it is running.
    pub(crate) async fn process(&self, container: &ContainerId) -> Option<i32> {
        let client = self.client().await.ok()?;
        let inspected = health_checks::inspect(&client, &container.0).await.ok()?;
        let pid = inspected.state?.pid?;
        i32::try_from(pid).ok().filter(|it| *it > 0)
    }
}

fn engine_unreachable(error: &EngineError) -> OperationFailure {
    OperationFailure::EngineUnreachable {
        detail: error.to_string(),
    }
}

/// Succeeds if there is nothing to stop or remove.
fn allow_missing<T>(result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(Error::DockerResponseServerError {
            status_code: 404, ..
        }) => Ok(()),
        result => result.map(drop),
    }
}

async fn within_operation<T>(call: impl Future<Output = OperationResult<T>>) -> OperationResult<T> {
    match tokio::time::timeout(OPERATION_LIMIT, call).await {
        Ok(result) => result,
        Err(_) => Err(OperationFailure::EngineUnreachable {
            detail: format!("no answer within {} s", OPERATION_LIMIT.as_secs()),
        }),
    }
}

#[async_trait]
impl ContainerEngine for Docker {
    fn docker(&self) -> Option<&Docker> {
        Some(self)
    }

    async fn ping(&self) -> EngineResult {
        let client = self.client().await?;
        client.ping().await.map_err(|error| self.error(error))?;
        Ok(())
    }

    fn set_overloaded(&self, is_overloaded: bool) {
        self.patience.set_overloaded(is_overloaded);
    }

    async fn describe(&self) -> EngineResult<NodeDescription> {
        let client = self.client().await?;
        let described = Box::pin(async { Ok((client.info().await?, client.version().await?)) });
        let (info, version) = self.quickly(described).await?;

        let is_needed = log_limit::is_needed(info.logging_driver.as_deref());
        self.needs_log_limit.store(is_needed, Ordering::Relaxed);

        let networks = Box::pin(client.list_networks(None::<ListNetworksOptions>));
        let networks = self.quickly(networks).await?;
        let mut description = describe::description(&info, &version, &networks);

        // One container that hangs must not keep the node from being described.
        if let Ok(containers) = self.external_containers().await {
            description.external_containers = containers;
        }
        Ok(description)
    }

    async fn images(&self) -> EngineResult<Vec<NodeImage>> {
        self.flushed_images().await
    }

    async fn volumes(&self) -> EngineResult<NamedVolumes> {
        let mut volumes = self.local_volumes().await?;

        // Other anonymous volumes may be from Docker Compose, and have a primary since a takeover.
        volumes.retain(|it| !it.labels.contains_key(anonymous_volumes::LABEL));
        Ok(volume_files::look_into_all(volumes).await)
    }

    async fn remove_volume(&self, name: &str) -> EngineResult {
        if let Some(volume) = self.inspect_volume(name).await? {
            prune_protection::unlink(&volume).map_err(|error| EngineError::Refused {
                detail: error.to_string(),
            })?;
        }

        let client = self.client().await?;
        let none = None::<bollard::query_parameters::RemoveVolumeOptions>;
        self.quickly(async { allow_missing(client.remove_volume(name, none).await) })
            .await
    }

    async fn list(&self, owner: Owner) -> EngineResult<Vec<ListedContainer>> {
        self.node.get_or_init(|| owner.node);
        let client = self.client().await?;
        Box::pin(self.remove_leftovers(&client, owner)).await?;

        let labels = convert::owner_filter(owner);
        let listed = Box::pin(listing::with_labels(&client, labels));
        let list = self.quickly(listed).await?;
        let mut containers: Vec<ListedContainer> =
            list.iter().filter_map(convert::listed_container).collect();
        Box::pin(listing::add_details(&client, &mut containers)).await;

        // If a user has removed the last container, no later removal finds its volumes.
        let has_containers = !containers.is_empty();
        let had_containers = self.had_containers.swap(has_containers, Ordering::Relaxed);
        if had_containers && !has_containers {
            Box::pin(self.remove_unused_anonymous_volumes(&client)).await;
        }
        Ok(containers)
    }

    async fn paused_tasks(&self, owner: Owner) -> EngineResult<BTreeSet<TaskId>> {
        self.list_paused_tasks(owner).await
    }

    async fn external_containers(&self) -> EngineResult<Vec<ExternalContainer>> {
        self.list_external_containers().await
    }

    async fn running_writers(&self, node: NodeId) -> EngineResult<Vec<RunningWriter>> {
        self.list_writers(node).await
    }

    async fn watch(&self, owner: Owner, events: mpsc::Sender<EngineEvent>) -> EngineError {
        let client = match self.client().await {
            Ok(client) => client,
            Err(error) => return error,
        };

        let error = events::watch(self, &client, owner, events).await;
        *self.client.lock().await = None;
        error
    }

    async fn pull(
        &self,
        request: &ImageRequest,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        self.pull_with_login(request, None, progress).await
    }

    async fn create(
        &self,
        owner: Owner,
        assignment: &Assignment,
        attachments: &NetworkAttachments,
    ) -> OperationResult<ContainerId> {
        let client = self.client_for_task().await?;
        let found = Box::pin(self.local_name(&assignment.spec.container.image)).await;
        let Some(image) = found.map_err(|error| engine_unreachable(&error))? else {
            return Err(OperationFailure::ImageMissing);
        };

        self.node.get_or_init(|| owner.node);
        self.had_containers.store(true, Ordering::Relaxed);
        within_operation(Box::pin(async {
            let assignment =
                anonymous_volumes::name_volumes(&client, owner.node, assignment, &image).await?;
            create::create(self, &client, owner, &assignment, &image, attachments).await
        }))
        .await
    }

    async fn connect_networks(
        &self,
        container: &ContainerId,
        attachments: &NetworkAttachments,
    ) -> OperationResult {
        let client = self.client_for_task().await?;
        let connected = bridge_networks::connect_networks(&client, &container.0, attachments);
        within_operation(async { connected.await.map_err(self.failure(Context::Other)) }).await
    }

    async fn start(&self, container: &ContainerId) -> OperationResult<Health> {
        let client = self.client_for_task().await?;
        within_operation(async {
            // An earlier request without a response may have started the container, and the engine
            // would run it again if it has exited since. The inspection waits for such a request.
            let inspected = health_checks::inspect(&client, &container.0).await;
            let inspected = Box::new(inspected.map_err(self.failure(Context::Other))?);
            let status = inspected.state.as_ref().and_then(|it| it.status);
            if status == Some(ContainerStateStatusEnum::EXITED) {
                return Err(OperationFailure::AlreadyExited);
            }

            Box::pin(names::name_task(&client, &inspected)).await?;
            Box::pin(self.start_in_any_state(container)).await
        })
        .await
    }

    async fn probe(&self, container: &ContainerId) -> OperationResult<Health> {
        let client = self.client_for_task().await?;
        probe::probe(&client, &container.0)
            .await
            .map_err(self.failure(Context::Other))
    }

    async fn wait_for_port(
        &self,
        container: &ContainerId,
        published: &[u16],
        of_other_tasks: ListeningPorts,
    ) -> Option<String> {
        self.poll_for_port(container, published, of_other_tasks)
            .await
    }

    async fn wait_for_other_ports(
        &self,
        container: &ContainerId,
        known: Option<&ListeningPorts>,
    ) -> Option<ListeningPorts> {
        self.poll_for_other_ports(container, known).await
    }

    async fn stop(&self, container: &ContainerId, grace: Option<Duration>) -> OperationResult {
        let client = self.client_for_task().await?;
        let options = grace.map(|it| {
            let seconds = i32::try_from(it.as_secs()).unwrap_or(i32::MAX);
            StopContainerOptionsBuilder::new().t(seconds).build()
        });
        let stopped = client.stop_container(&container.0, options).await;
        stopped.map(drop).map_err(self.failure(Context::Other))
    }

    async fn remove(&self, container: &ContainerId) -> OperationResult {
        let client = self.client_for_task().await?;
        let with_volumes = !self.keeps_volumes.load(Ordering::Relaxed);
        let options = RemoveContainerOptionsBuilder::new().v(with_volumes).build();
        within_operation(async {
            let removed = client.remove_container(&container.0, Some(options)).await;
            match removed.map_err(self.failure(Context::Other)) {
                // Another client has removed it.
                Err(OperationFailure::NoSuchContainer) | Ok(()) => Ok(()),
                Err(failure) => Err(failure),
            }
        })
        .await?;

        Box::pin(self.remove_unused_anonymous_volumes(&client)).await;
        Ok(())
    }

    async fn logs(
        &self,
        container: &ContainerId,
        query: LogQuery,
        lines: mpsc::Sender<LogLine>,
    ) -> EngineResult {
        let client = self.client().await?;
        logs::read(&client, container, query, lines)
            .await
            .map_err(|error| self.error(error))
    }
}
