//! The container of a task.

mod health;
mod kernel;
mod mount;

pub use health::*;
pub use kernel::*;
pub use mount::*;

use crate::config::ConfigRef;
use crate::image::ImageRef;
use crate::image::platform::Platform;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

pub const STOP_GRACE_DEFAULT: Duration = Duration::from_secs(10);

spec! {
    ContainerSpec, fn with_grace;
    image: ImageRef,
    stop_grace: Duration,
    ;
    pull_policy: PullPolicy,
    image_share: ImageShare,
    /// `None`: the platform of the node that runs the task.
    platform: Option<Platform>,
    /// `None`: the image's entrypoint. Empty: no entrypoint.
    entrypoint: Option<Vec<String>>,
    /// The command, or the arguments of the entrypoint. `None`: the image's. Empty: no arguments.
    args: Option<Vec<String>>,
    /// `NAME=value`; a later entry overrides an earlier one.
    env: Vec<String>,
    labels: BTreeMap<String, String>,
    /// For the OCI runtime.
    annotations: BTreeMap<String, String>,
    hostname: Option<String>,
    domain_name: Option<String>,
    workdir: Option<String>,
    user: Option<String>,
    /// Additional groups of the user; names or numeric IDs.
    groups: Vec<String>,
    mounts: Vec<Mount>,
    /// A number or a name such as `SIGINT`. `None`: the image's stop signal.
    stop_signal: Option<String>,
    /// Runs an init as process 1, which reaps zombies and forwards signals. `None`: the engine's
    /// default.
    init: Option<bool>,
    /// `None`: the image's health check, if it has one.
    health: Option<HealthCheck>,
    tty: bool,
    /// Keeps standard input open, although no input arrives.
    stdin_open: bool,
    read_only: bool,
    network: ContainerNetwork,
    dns: Dns,
    /// Host names and their addresses for `/etc/hosts`.
    extra_hosts: BTreeMap<String, Vec<HostAddress>>,
    /// `None`: the engine's default.
    logging: Option<Logging>,
    kernel: Kernel,
    config_refs: Vec<ConfigRef>,
}

impl ContainerSpec {
    pub fn of_image(image: ImageRef) -> ContainerSpec {
        ContainerSpec::with_grace(image, STOP_GRACE_DEFAULT)
    }

    /// Where the node gets the image if it does not have it. `None`: nowhere.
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
    PullPolicy {
        Always "always",
        #[default]
        Missing "missing",
        Never "never",
    }
}

string_enum! {
    /// Whether a node copies a missing image from other nodes.
    #[derive(Default, PartialOrd, Ord)]
    ImageShare {
        /// If no other node can send the image, the node pulls it.
        #[default]
        Prefer "prefer",
        /// The node never pulls the image.
        Only "only",
        /// The node only pulls the image.
        Never "never",
    }
}

string_enum! {
    #[derive(Default)]
    ContainerNetwork {
        /// The engine's default network.
        #[default]
        Engine "default",
        /// The network of the node.
        Host "host",
        None "none",
    }
}

/// DNS settings of a container. Empty fields: the settings of the node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    pub servers: Vec<IpAddr>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostAddress {
    Ip(IpAddr),
    /// The IP address of the node that runs the task.
    HostGateway,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Logging {
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
}
