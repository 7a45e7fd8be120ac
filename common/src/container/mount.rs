//! Mounts: bind mounts, volumes and tmpfs.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A bind mount, volume or tmpfs at a path in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub target: String,
    pub access: Access,
    pub source: MountSource,
}

impl Mount {
    /// Returns the path on the node that a bind mount, or a volume with `device`, leads to.
    pub fn host_path(&self) -> Option<&str> {
        let path = match &self.source {
            MountSource::Bind(bind) => &bind.path,
            // Docker itself keeps a subpath within its volume.
            MountSource::Volume(volume) => volume.options.get("device")?,
            MountSource::Tmpfs(_) => return None,
        };
        path.starts_with('/').then_some(path)
    }
}

/// Whether a container may write to a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Access {
    #[default]
    ReadWrite,
    ReadOnly,
}

impl Access {
    pub fn read_only_if(is_read_only: bool) -> Access {
        if is_read_only {
            Access::ReadOnly
        } else {
            Access::ReadWrite
        }
    }
}

/// What is mounted into a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountSource {
    /// A directory or file of the node.
    Bind(BindMount),
    Volume(VolumeMount),
    /// A file system in memory, whose content is lost when the task ends.
    Tmpfs(TmpfsMount),
}

/// A directory or file of the node that is mounted into a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BindMount {
    /// The absolute path on the node that runs the task.
    pub path: String,
    pub missing: MissingPath,
    /// `None` means the engine's default, `rprivate`.
    pub propagation: Option<Propagation>,
    pub recursion: Recursion,
    /// The path was relative to a Compose file, so it means one directory on one node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_relative: bool,
}

impl BindMount {
    pub fn of_path(path: impl Into<String>) -> BindMount {
        BindMount {
            path: path.into(),
            ..BindMount::default()
        }
    }
}

/// What happens if the node does not have the path of a bind mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum MissingPath {
    #[default]
    Reject,
    Create,
}

string_enum! {
    /// Whether later mounts below the path propagate between the node and the container.
    pub enum Propagation {
        Private = "private",
        RecursivePrivate = "rprivate",
        Shared = "shared",
        RecursiveShared = "rshared",
        Slave = "slave",
        RecursiveSlave = "rslave",
    }
}

string_enum! {
    /// Whether existing mounts below the path are included.
    #[derive(Default)]
    pub enum Recursion {
        #[default]
        Enabled = "enabled",
        Disabled = "disabled",
        /// They are included and writable, even if the bind mount is read-only.
        Writable = "writable",
        /// They are included and read-only. The task is rejected if the kernel does not support
        /// this.
        ReadOnly = "readonly",
    }
}

/// A Docker volume that is mounted into a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeMount {
    /// A volume without a name is anonymous. The next container of the slot gets the same one.
    pub name: Option<String>,
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// A new volume starts empty, without the image's files at the target path.
    pub nocopy: bool,
    pub subpath: Option<String>,
}

/// Whether Docker accepts the name: it has at least two letters, digits, `_`, `.` or `-`, and
/// begins with a letter or digit.
pub fn is_volume_name(text: &str) -> bool {
    let is_inner = |it: u8| it.is_ascii_alphanumeric() || b"_.-".contains(&it);
    let is_start_valid = text.starts_with(|it: char| it.is_ascii_alphanumeric());
    text.len() >= 2 && is_start_valid && text.bytes().all(is_inner)
}

/// The settings of a file system in memory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TmpfsMount {
    pub size_bytes: Option<u64>,
    pub mode: Option<u32>,
    /// Mount options, such as `noexec` or `uid=1000`.
    pub options: Vec<String>,
}
