//! The typed model of a compose project.
//!
//! Paths are absolute. `None` means that the files set no value: the cluster or the image provides
//! the default.

use common::container::Mount;
use common::domains::Route;
use common::image::ImageRef;
use common::image::platform::Platform;
pub use common::network::{Attachment, Port};
use common::network::{EndpointMode, ExposedPort, Subnet};
use common::secret::Secret;
use common::service::autoscaling::Autoscale;
use common::service::schedule::Schedule;
use common::service::update::UpdatePolicy;
use common::service::{DependencyCondition, Mode, OnUnhealthy, TaskSpec};
use common::volume::VolumePolicy;
use common::volume::standby::StandbyPolicy;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

/// Definitions by their key in the compose file.
pub type Named<T> = BTreeMap<String, T>;
/// Labels, options or variables.
pub type Pairs = BTreeMap<String, String>;

/// The typed content of a project's merged Compose files.
#[derive(Debug, Clone, PartialEq)]
pub struct Project {
    pub name: String,
    /// The only context in which the stack may be deployed, from `x-context`.
    pub context: Option<String>,
    /// The `x-standby` at the top, for all written data without one of its own.
    pub standby: Option<StandbyPolicy>,
    pub services: Named<Service>,
    /// The networks that services use. They include `default` if a service names no network.
    pub networks: Named<Network>,
    pub volumes: Named<Volume>,
    pub configs: Named<ConfigDefinition>,
    pub secrets: Named<ConfigDefinition>,
}

/// Whether the stack creates a resource, and the name of the resource in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Owner {
    /// The resource is created and removed with the stack.
    Stack { name: String },
    /// The resource already exists, as `external: true` declares.
    External { name: String },
}

impl Owner {
    pub fn name(&self) -> &str {
        match self {
            Owner::Stack { name } | Owner::External { name } => name,
        }
    }
}

/// An entry of the top-level `networks`.
#[derive(Debug, Clone, PartialEq)]
pub struct Network {
    pub owner: Owner,
    pub driver: Option<String>,
    pub driver_options: Pairs,
    pub labels: Pairs,
    pub internal: bool,
    pub attachable: bool,
    pub ipv4: Option<bool>,
    pub ipv6: Option<bool>,
    pub ipam_driver: Option<String>,
    pub ipam_options: Pairs,
    pub pools: Vec<AddressPool>,
}

/// An entry of a network's `ipam.config`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AddressPool {
    pub subnet: Option<Subnet>,
    pub range: Option<Subnet>,
    pub gateway: Option<IpAddr>,
    /// The addresses that other hosts use, from `aux_addresses`.
    pub taken: BTreeMap<String, IpAddr>,
}

/// An entry of the top-level `volumes`.
#[derive(Debug, Clone, PartialEq)]
pub struct Volume {
    pub owner: Owner,
    pub driver: Option<String>,
    pub driver_options: Pairs,
    pub labels: Pairs,
    pub policy: Option<VolumePolicy>,
    pub standby: Option<StandbyPolicy>,
    /// It has `x-backup: false`.
    pub is_excluded_from_backups: bool,
}

/// A secret or a config.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigDefinition {
    pub owner: Owner,
    pub labels: Pairs,
    /// `None` means that the secret or config is external.
    pub content: Option<Content>,
}

/// Where the content of a secret or a config comes from.
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    File(PathBuf),
    /// The value of an environment variable. It is never printed.
    Environment {
        variable: String,
        value: Secret,
    },
    Inline(Secret),
    /// A random password, from `x-generate: password`. An existing secret keeps its value.
    GeneratedPassword,
}

/// An entry of `services`.
#[derive(Debug, Clone, PartialEq)]
pub struct Service {
    /// The options that do not refer to other parts of the project. `spec` adds the mounts,
    /// networks, configs, secrets and the stack's labels.
    pub task: TaskSpec,
    pub mode: Mode,
    /// Labels of the service, from `deploy.labels`.
    pub labels: Pairs,
    pub endpoint: EndpointMode,
    pub update: UpdatePolicy,
    pub rollback: UpdatePolicy,
    /// The value of `x-at-most-one`. `None` means the default, which depends on the mounts.
    pub at_most_one: Option<bool>,
    pub on_unhealthy: OnUnhealthy,
    pub domains: Vec<Route>,
    /// With `x-no-rebalance`, tasks do not move to nodes that return or join.
    pub no_rebalance: bool,
    pub autoscale: Option<Autoscale>,
    pub schedule: Option<Schedule>,
    /// A command that must succeed before tasks are created or replaced, from `x-before-update`.
    pub before_update: Option<Vec<String>>,
    /// The name of its container, and an additional network alias of the service.
    pub container_name: Option<String>,
    pub depends_on: Named<Dependency>,
    pub network: ServiceNetwork,
    pub ports: Vec<Port>,
    pub expose: Vec<ExposedPort>,
    /// Volumes are named by their keys in the compose file here. `spec` replaces those with their
    /// names in the cluster.
    pub mounts: Vec<Mount>,
    pub configs: Vec<ConfigRef>,
    pub secrets: Vec<ConfigRef>,
    pub build: Option<Build>,
}

/// How the image of a service is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    /// A directory, or a URL, which skep does not support.
    pub context: PathBuf,
    /// The path of the Dockerfile, relative to the context.
    pub dockerfile: Option<PathBuf>,
    /// The content of the Dockerfile, instead of a file.
    pub dockerfile_inline: Option<String>,
    pub args: Pairs,
    pub target: Option<String>,
    pub labels: Pairs,
    /// An empty list means the platforms of all nodes.
    pub platforms: Vec<Platform>,
    /// Additional names of the image.
    pub tags: Vec<ImageRef>,
    pub network: Option<String>,
    /// The secrets for `RUN --mount=type=secret`. Their targets are the IDs.
    pub secrets: Vec<ConfigRef>,
    pub no_cache: bool,
    pub pull: bool,
    /// With `pull_policy: build`, every deployment builds the image.
    pub is_always_due: bool,
}

/// An entry of a service's `depends_on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dependency {
    pub condition: DependencyCondition,
    pub required: bool,
}

/// How a service is connected, from its `network_mode` or its `networks`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceNetwork {
    /// The network of the node.
    Host,
    None,
    /// The network of the service with this key.
    Service(String),
    Attached {
        /// The attachments, by the keys of their networks in the compose file.
        networks: Named<Attachment>,
        links: Vec<Link>,
    },
}

/// An entry of a service's `links`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub service: String,
    /// The name under which this service reaches the linked one.
    pub alias: String,
}

/// A secret or config that a service uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigRef {
    pub source: String,
    /// A path in the container. Relative paths start at `/run/secrets` for secrets, at `/` for
    /// configs.
    pub target: String,
    pub uid: Option<String>,
    pub gid: Option<String>,
    pub mode: Option<u32>,
}
