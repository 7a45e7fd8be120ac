//! The interface to the container engine: Docker in production, a fake engine in tests.

pub mod docker;
pub mod fake;
pub(crate) mod foreign_data;
pub(crate) mod host;
pub(crate) mod mount_namespace;
pub(crate) mod mount_points;
pub(crate) mod own_images;
mod path_records;
pub mod resolv_conf;
pub(crate) mod watch;

use agent_core::container::{
    ContainerEvent, ContainerId, ImageRequest, ListedContainer, OperationFailure,
};
use agent_core::health::Health;
use async_trait::async_trait;
use common::network::{ListeningPorts, external::ExternalContainer};
use common::task::assignment::Assignment;
use common::volume::{NamedVolumes, writers::RunningWriter};
use common::{ClusterId, NodeId, TaskId};
use common::{image::NodeImage, node::NodeDescription};
use common::{network::Attachment, service::TaskSpec};
use docker::Docker;
use std::{collections::BTreeSet, fmt::Debug, net::IpAddr, time::Duration};
use tokio::sync::mpsc;

/// The owner of a container. The agent ignores the containers of other nodes and clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub node: NodeId,
    pub cluster: ClusterId,
}

/// Why the engine cannot be used, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    #[error(
        "Docker Engine is not running or not installed: {address} does not exist; \
         systemctl start docker, or apt install docker.io"
    )]
    Absent { address: String },
    #[error("Docker Engine is not running: nothing listens on {address}; systemctl start docker")]
    NotRunning { address: String },
    #[error(
        "no permission to use {address}: add the user to the group docker (usermod -aG docker USER) \
         or run as root"
    )]
    Forbidden { address: String },
    #[error(
        "Docker Engine {version} is too old: 19.03 or newer is required; apt upgrade docker.io"
    )]
    TooOld { version: String },
    #[error("{address} is not an address of Docker Engine: expected unix:///var/run/docker.sock")]
    BadAddress { address: String },
    #[error("Docker Engine does not respond: {detail}; see journalctl -u docker")]
    Unresponsive { detail: String },
    #[error("Docker Engine refused the request: {detail}")]
    Refused { detail: String },
}

impl EngineError {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        use EngineError::{Absent, NotRunning, Unresponsive};
        matches!(
            self,
            Absent { .. } | NotRunning { .. } | Unresponsive { .. }
        )
    }
}

/// The networks and the DNS settings with which a container is created.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkAttachments {
    /// The container is created with the first one.
    pub networks: Vec<NetworkAttachment>,
    /// The DNS server that resolves the names of services.
    pub name_server: Option<IpAddr>,
    /// Whether all of its networks in the cluster are internal.
    pub is_internal: bool,
    /// Where the node keeps `/etc/resolv.conf` for such containers.
    pub resolv_conf_files: Option<resolv_conf::ResolvConfFiles>,
}

/// A container's address and aliases on one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkAttachment {
    /// The network's name in the engine.
    pub name: String,
    /// `None` lets the engine choose, on a network of the node.
    pub address: Option<IpAddr>,
    /// The engine resolves these on a network of the node.
    pub aliases: Vec<String>,
}

impl NetworkAttachment {
    /// Returns the attachments to the networks that only this node has.
    pub(crate) fn to_node_networks(spec: &TaskSpec) -> Vec<NetworkAttachment> {
        let attachment = |(name, given): (&String, &Attachment)| NetworkAttachment {
            name: name.clone(),
            address: given.ipv4_address,
            aliases: given.aliases.clone(),
        };
        spec.node_networks().map(attachment).collect()
    }
}

/// A change that the engine has reported in its event stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineEvent {
    Container(ContainerEvent),
    /// An image was added or removed.
    Images,
    /// A volume was added or removed.
    Volumes,
    /// It may have been one of the cluster, as with `docker system prune`.
    BridgeRemoved,
    /// A macvlan or ipvlan network was created or removed.
    Networks,
    /// A container that is no task of this node was created, has started or has ended.
    OtherContainers,
    /// A container has other networks or another name now.
    Attachments,
    /// The container of a task was paused or unpaused.
    PausedTasks,
}

/// The progress of an image pull, for display: `pulling redis:7 (12 of 30 MiB)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullProgress {
    /// The full name of the image.
    pub image: String,
    pub message: String,
}

/// Which lines of a container's log to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogQuery {
    pub follow: bool,
    pub tail: Option<u32>,
    /// Both times are in seconds since 1970. Zero means no limit.
    pub since_seconds: i64,
    pub until_seconds: i64,
}

/// The output stream to which a container has written a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    Stdout,
    Stderr,
}

/// A line of a container's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    pub stream: LogStream,
    /// The text of the line, without the line break.
    pub line: Vec<u8>,
    /// The time of the line, in the format of RFC 3339.
    pub timestamp: String,
}

pub type EngineResult<T = ()> = Result<T, EngineError>;
pub type OperationResult<T = ()> = Result<T, OperationFailure>;

/// The agent's interface to the container engine: Docker Engine in production, a fake in tests.
///
/// The agent uses it as a trait object. So the agent is compiled only once, and the linker leaves
/// the fake out of the binaries.
#[async_trait]
pub trait ContainerEngine: Debug + Send + Sync + 'static {
    /// Returns the client for all that only Docker Engine can do, or `None` for a fake engine. A
    /// node with a fake engine also leaves the kernel and the disks of its host alone.
    fn docker(&self) -> Option<&Docker>;

    /// Checks that the engine responds and has a supported version.
    async fn ping(&self) -> EngineResult;

    /// Lets operations wait longer for the engine while it is overloaded.
    fn set_overloaded(&self, is_overloaded: bool);

    async fn describe(&self) -> EngineResult<NodeDescription>;

    async fn images(&self) -> EngineResult<Vec<NodeImage>>;

    /// Returns all volumes of the driver `local`, without the anonymous ones that have no primary.
    async fn volumes(&self) -> EngineResult<NamedVolumes>;

    /// Succeeds if the volume does not exist.
    async fn remove_volume(&self, name: &str) -> EngineResult;

    async fn list(&self, owner: Owner) -> EngineResult<Vec<ListedContainer>>;

    /// Returns the tasks that a user has paused. skep's own pauses for a copy bypass the engine.
    async fn paused_tasks(&self, owner: Owner) -> EngineResult<BTreeSet<TaskId>>;

    /// Returns the containers that users have attached to the cluster's networks, running or not.
    async fn external_containers(&self) -> EngineResult<Vec<ExternalContainer>>;

    /// Returns the containers that have a writable mount, and are running, paused or restarting.
    async fn running_writers(&self, node: NodeId) -> EngineResult<Vec<RunningWriter>>;

    /// Sends all events from now on. Returns when the connection to the engine is lost.
    async fn watch(&self, owner: Owner, events: mpsc::Sender<EngineEvent>) -> EngineError;

    /// Reports the progress at most once per second. Drops a report if the channel is full.
    async fn pull(
        &self,
        request: &ImageRequest,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult;

    async fn create(
        &self,
        owner: Owner,
        assignment: &Assignment,
        attachments: &NetworkAttachments,
    ) -> OperationResult<ContainerId>;

    /// Connects the container to all its networks but the first. May be called repeatedly.
    async fn connect_networks(
        &self,
        container: &ContainerId,
        attachments: &NetworkAttachments,
    ) -> OperationResult;

    /// Returns the container's health right after the start.
    async fn start(&self, container: &ContainerId) -> OperationResult<Health>;

    /// Runs the container's health check once, in addition to the engine's own checks.
    async fn probe(&self, container: &ContainerId) -> OperationResult<Health>;

    /// Waits until the container listens. Returns a remark if it does not in time.
    async fn wait_for_port(
        &self,
        container: &ContainerId,
        published: &[u16],
        of_other_tasks: ListeningPorts,
    ) -> Option<String>;

    /// Returns the container's ports as soon as they differ from the known ones. Returns `None` if
    /// that has not happened in time, or if the container has stopped.
    async fn wait_for_other_ports(
        &self,
        container: &ContainerId,
        known: Option<&ListeningPorts>,
    ) -> Option<ListeningPorts>;

    /// Stops the container. Without `grace`, the engine uses the grace period of the container.
    async fn stop(&self, container: &ContainerId, grace: Option<Duration>) -> OperationResult;

    async fn remove(&self, container: &ContainerId) -> OperationResult;

    /// Returns at the end of the log, or when the receiver is dropped.
    async fn logs(
        &self,
        container: &ContainerId,
        query: LogQuery,
        lines: mpsc::Sender<LogLine>,
    ) -> EngineResult;
}

/// Counts the engine as unresponsive if the call takes longer than `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = EngineResult<T>>,
) -> EngineResult<T> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => result,
        Err(_) => Err(EngineError::Unresponsive {
            detail: format!("no answer within {} s", limit.as_secs()),
        }),
    }
}
