//! The projects that `docker compose` has started on a node. A stack of the same name takes over.

use crate::image::ImageRef;
use crate::network::Subnet;
use serde::{Deserialize, Serialize};

/// Docker's name of the policy that never restarts a container.
pub const RESTART_NEVER: &str = "no";

/// A project that `docker compose` has started on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeProject {
    pub name: String,
    /// The project directory.
    pub directory: String,
    /// The absolute paths of its Compose files.
    pub files: Vec<String>,
    /// The absolute paths that were given with `--env-file`.
    pub env_files: Vec<String>,
    /// The subnets of its own networks.
    pub subnets: Vec<Subnet>,
    pub containers: Vec<ComposeContainer>,
}

/// A container of a Docker Compose project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeContainer {
    pub id: String,
    pub name: String,
    pub hostname: String,
    /// The name in the Compose file.
    pub service: String,
    /// The version that it runs. A pull may have moved the tag since.
    pub image: Option<ImageRef>,
    pub is_running: bool,
    pub is_unhealthy: bool,
    /// As in `docker run --restart`, such as `on-failure:3`.
    pub restart_policy: String,
    /// Its writable mounts.
    pub data: Vec<ComposeData>,
}

/// A volume or bind mount to which a container of Docker Compose can write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeData {
    /// The name of a volume, or a path on the node.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// It is `None` if the node could not count the files in time.
    pub bytes: Option<u64>,
}

/// A container that a takeover stops, with all that is needed to run it again as before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedContainer {
    pub id: String,
    /// The name that it had before the takeover.
    pub name: String,
    pub was_running: bool,
    pub restart_policy: String,
    /// The length of its longest chain of `depends_on`. Higher levels stop first, and start last.
    pub level: u32,
}

impl ComposeProject {
    pub fn is_running(&self) -> bool {
        self.containers.iter().any(|it| it.is_running)
    }
}

impl ComposeContainer {
    /// Whether it does not run, not even after a reboot. A takeover leaves it like this.
    pub fn is_retired(&self) -> bool {
        !self.is_running && self.restart_policy == RESTART_NEVER
    }

    /// Whether it has the name that a takeover gives.
    pub fn was_replaced(&self) -> bool {
        self.name.ends_with(&replaced_suffix(&self.id))
    }
}

impl ReplacedContainer {
    /// Returns its name after the takeover. Its own name may belong to a task then, and a habitual
    /// `docker restart NAME` must not start a second server on the same files.
    pub fn replaced_name(&self) -> String {
        let suffix = replaced_suffix(&self.id);
        format!("{}{suffix}", self.name.trim_suffix(&suffix))
    }
}

fn replaced_suffix(id: &str) -> String {
    format!("-replaced-{id:.6}")
}
