//! The container of a task.

mod health;
mod kernel;
mod mount;
pub mod sockets;

pub use health::*;
pub use kernel::*;
pub use mount::*;

use crate::config::ConfigRef;
use crate::image::ImageRef;
use crate::image::platform::Platform;
use crate::name::Name;
use crate::network::ExposedPort;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

pub const STOP_GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// The part of a task spec from which the engine creates the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    pub image: ImageRef,
    pub stop_grace: Duration,
    #[serde(default)]
    pub pull_policy: PullPolicy,
    #[serde(default)]
    pub image_share: ImageShare,
    /// Without a platform, the task gets that of its node.
    #[serde(default)]
    pub platform: Option<Platform>,
    /// `None` keeps the image's entrypoint, and an empty list removes it.
    #[serde(default)]
    pub entrypoint: Option<Vec<String>>,
    /// The command, or the arguments of the entrypoint. `None` keeps those of the image, and an
    /// empty list removes them.
    #[serde(default)]
    pub args: Option<Vec<String>>,
    /// The environment variables, as `NAME=value`. A later entry overrides an earlier one.
    #[serde(default)]
    pub env: Vec<String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Annotations for the OCI runtime.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    /// The name of the container from its start on, as with `container_name` in a Compose file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default)]
    pub hostname: Option<String>,
    #[serde(default)]
    pub domain_name: Option<String>,
    #[serde(default)]
    pub workdir: Option<String>,
    #[serde(default)]
    pub user: Option<String>,
    /// The additional groups of the user, as names or numeric IDs.
    #[serde(default)]
    pub groups: Vec<String>,
    #[serde(default)]
    pub mounts: Vec<Mount>,
    /// A number or a name such as `SIGINT`. `None` keeps the image's stop signal.
    #[serde(default)]
    pub stop_signal: Option<String>,
    /// Whether an init runs as process 1, which reaps zombies and forwards signals. `None` means
    /// that the engine decides.
    #[serde(default)]
    pub init: Option<bool>,
    /// `None` keeps the image's health check, if it has one.
    #[serde(default)]
    pub health: Option<HealthCheck>,
    #[serde(default)]
    pub tty: bool,
    /// Whether standard input stays open, although no input arrives.
    #[serde(default)]
    pub stdin_open: bool,
    #[serde(default)]
    pub read_only: bool,
    #[serde(default)]
    pub network: ContainerNetwork,
    /// The ports that the container declares, besides those of its image. A proxy such as Traefik
    /// reads them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<ExposedPort>,
    #[serde(default)]
    pub dns: Dns,
    /// Host names and their addresses for `/etc/hosts`.
    #[serde(default)]
    pub extra_hosts: BTreeMap<String, Vec<HostAddress>>,
    /// Without these settings, the engine's default applies.
    #[serde(default)]
    pub logging: Option<Logging>,
    #[serde(default)]
    pub kernel: Kernel,
    #[serde(default)]
    pub config_refs: Vec<ConfigRef>,
    #[serde(default)]
    pub docker_api: DockerApi,
}

impl ContainerSpec {
    /// Returns a spec in which all other settings have their defaults.
    pub fn of_image(image: ImageRef) -> ContainerSpec {
        ContainerSpec {
            image,
            stop_grace: STOP_GRACE_DEFAULT,
            pull_policy: PullPolicy::default(),
            image_share: ImageShare::default(),
            platform: None,
            entrypoint: None,
            args: None,
            env: Vec::new(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            name: None,
            hostname: None,
            domain_name: None,
            workdir: None,
            user: None,
            groups: Vec::new(),
            mounts: Vec::new(),
            stop_signal: None,
            init: None,
            health: None,
            tty: false,
            stdin_open: false,
            read_only: false,
            network: ContainerNetwork::default(),
            exposed: Vec::new(),
            dns: Dns::default(),
            extra_hosts: BTreeMap::new(),
            logging: None,
            kernel: Kernel::default(),
            config_refs: Vec::new(),
            docker_api: DockerApi::default(),
        }
    }

    /// Returns where the node gets the image if it lacks it, or `None` if it may not get it at all.
    pub fn missing_image_source(&self) -> Option<ImageShare> {
        match (self.pull_policy, self.image_share) {
            (PullPolicy::Never, ImageShare::Never) => None,
            (PullPolicy::Never, ImageShare::Prefer | ImageShare::Only) => Some(ImageShare::Only),
            (PullPolicy::Always | PullPolicy::Missing, share) => Some(share),
        }
    }

    /// Whether the node pulls the image even if it has one with this name. With a digest, it would
    /// get the same image again.
    pub fn always_pulls(&self) -> bool {
        self.pull_policy == PullPolicy::Always
            && self.image_share != ImageShare::Only
            && self.image.digest().is_none()
    }
}

string_enum! {
    /// When the node pulls the image from its registry.
    #[derive(Default)]
    pub enum PullPolicy {
        Always = "always",
        #[default]
        Missing = "missing",
        Never = "never",
    }
}

string_enum! {
    /// Whether a node copies a missing image from other nodes.
    #[derive(Default, PartialOrd, Ord)]
    pub enum ImageShare {
        /// If no other node can send the image, the node pulls it.
        #[default]
        Prefer = "prefer",
        /// The node never pulls the image.
        Only = "only",
        /// The node only pulls the image.
        Never = "never",
    }
}

/// The network namespace of a container, as with `network_mode` in a Compose file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ContainerNetwork {
    /// The container has a network of its own, which the engine connects to others.
    #[default]
    Engine,
    /// The network of the node.
    Host,
    None,
    /// The container is a *sidecar*: it has the interfaces of a task of this service.
    Service(Name),
}

impl ContainerNetwork {
    /// Reads `host`, `none` and `service:NAME`. Any other text is the name of a network.
    pub fn parse_mode(text: &str) -> Option<ContainerNetwork> {
        match text {
            "host" => Some(ContainerNetwork::Host),
            "none" => Some(ContainerNetwork::None),
            _ => {
                let service = text.strip_prefix("service:")?.parse().ok()?;
                Some(ContainerNetwork::Service(service))
            }
        }
    }

    /// Returns the service whose network a sidecar uses.
    pub fn owner(&self) -> Option<&Name> {
        match self {
            ContainerNetwork::Service(name) => Some(name),
            ContainerNetwork::Engine | ContainerNetwork::Host | ContainerNetwork::None => None,
        }
    }
}

impl fmt::Display for ContainerNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ContainerNetwork::Engine => f.write_str("default"),
            ContainerNetwork::Host => f.write_str("host"),
            ContainerNetwork::None => f.write_str("none"),
            ContainerNetwork::Service(name) => write!(f, "service:{name}"),
        }
    }
}

string_enum! {
    /// What a container gets if it mounts the Docker socket.
    #[derive(Default)]
    pub enum DockerApi {
        /// The engine of its node, with skep in the place of Docker Swarm.
        #[default]
        Swarm = "swarm",
        /// The same, but the tasks of other nodes are listed as containers too.
        AllNodes = "all-nodes",
        /// The engine's own socket, which allows everything even if the mount is read-only.
        Engine = "engine",
    }
}

/// The DNS settings of a container. Where a field is empty, the setting of the node applies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    pub servers: Vec<IpAddr>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

/// The address of an extra entry in a container's `/etc/hosts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostAddress {
    Ip(IpAddr),
    /// The IP address of the node that runs the task.
    HostGateway,
}

/// The logging driver of a container, with its options.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Logging {
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
}
