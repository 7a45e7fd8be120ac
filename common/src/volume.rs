//! Data that exists on one node, and the nodes that have it.
//!
//! "Volume" has the meaning of `volumes` in a Compose file here: a named volume or a bind mount.
//! Devices belong to a node in the same way, so they are recorded as volumes too.

pub mod anonymous;
pub mod lineage;
mod paths;
pub mod placement;
pub mod primary_report;
pub mod replication;
pub mod snapshot;
pub mod standby;
pub mod writers;

pub use anonymous::is_anonymous;
pub use paths::{PathState, is_system_path, parent_paths};

use crate::container::VolumeMount;
use crate::id::NodeId;
use crate::name::Name;
use crate::time::{Stamp, Timestamp, WallTime};
use serde::{Deserialize, Serialize};
use standby::StandbyPolicy;
use std::collections::BTreeMap;

/// These values of a volume's option `type` mean storage on the network.
const NETWORK_FILE_SYSTEMS: &[&str] = &[
    "9p",
    "beegfs",
    "ceph",
    "cifs",
    "davfs",
    "fuse.sshfs",
    "glusterfs",
    "lustre",
    "nfs",
    "nfs4",
    "smb3",
    "smbfs",
];
/// Most plugins exist to reach network storage, except for those with one of these in their name.
const LOCAL_PLUGINS: &[&str] = &["bindfs", "btrfs", "local-persist", "loopback", "lvm", "zfs"];

string_enum! {
    /// Where the tasks that mount a volume may run.
    pub enum VolumePolicy {
        /// All tasks run only on the volume's primary.
        Strict = "strict",
        /// The tasks run on any node, and each node has its own data, such as a cache.
        None = "none",
        /// The tasks run on any node, and all nodes see the same data, as with NFS.
        Shared = "shared",
    }
}

string_enum! {
    /// Whether a volume is a named volume, a bind mount or a device.
    pub enum VolumeKind {
        Named = "volume",
        Bind = "bind mount",
        Device = "device",
    }
}

/// Identifies a volume in the cluster: `shop_data`, `/srv/pg` or `zigbee:/dev/ttyUSB0`.
///
/// Services that mount the same name or path share the data. A path with the name of a service
/// before it belongs to that service alone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeName(String);

impl VolumeName {
    pub fn new(text: impl Into<String>) -> VolumeName {
        VolumeName(text.into())
    }

    pub fn of_service(service: &Name, path: &str) -> VolumeName {
        VolumeName(format!("{service}:{path}"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name or the path on the node, without the service.
    pub fn source(&self) -> &str {
        match self.0.find('/') {
            Some(path_start) => &self.0[path_start..],
            None => &self.0,
        }
    }

    pub fn kind(&self) -> VolumeKind {
        let source = self.source();
        if source.starts_with("/dev/") {
            VolumeKind::Device
        } else if source.starts_with('/') {
            VolumeKind::Bind
        } else {
            VolumeKind::Named
        }
    }

    pub fn is_of_one_service(&self) -> bool {
        self.source() != self.0
    }

    /// Returns a text such as `volume shop_data` or `bind mount /srv/pg`.
    pub fn describe(&self) -> String {
        format!("{} {}", self.kind(), self.source())
    }
}

impl std::fmt::Display for VolumeName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&self.0)
    }
}

/// A volume that a service is going to create, or that some node has and no user has removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub name: VolumeName,
    pub options: VolumeOptions,
    pub created: Stamp,
    /// Where the data is. Once a task may have written there, only a user's command or a failover
    /// changes it.
    pub primary: Option<Primary>,
    /// The services that keep their data in it, each with the path in its containers. They stay
    /// listed after they were removed, so that they find it again.
    pub owners: BTreeMap<Name, String>,
    /// It is a host path that one service reads and none writes, such as a media library.
    #[serde(default)]
    pub is_input: bool,
    /// The primary and all other nodes with a volume of this name.
    pub holders: BTreeMap<NodeId, VolumeHolder>,
    /// The policy from `skep volume update`. That of a service overrides it.
    pub standby: Option<StandbyPolicy>,
    /// Why the last move, failover or restore was aborted.
    pub move_failure: Option<String>,
    /// It grows whenever the live data is replaced on purpose, as by a failover or a restore, and
    /// when a user accepts it. So a snapshot from an earlier epoch was left behind knowingly.
    pub epoch: u64,
    pub lost_writes: Option<LostWrites>,
}

/// What a failover has lost that no user was asked about. It stays until a user accepts the loss,
/// or chooses other data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWrites {
    /// The name of the node that has taken the writes.
    pub former_primary: String,
    /// The time of the standby's last sync.
    pub after: Option<WallTime>,
    pub failed_over_at: WallTime,
    /// The number of failovers before this one whose loss no user has accepted either.
    pub earlier_failovers: u32,
}

/// The settings of a named volume.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumeOptions {
    /// `None` means the engine's default driver.
    pub driver: Option<String>,
    pub driver_options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
}

/// The node on which the data of a volume is in use, and why it is that node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Primary {
    pub node: NodeId,
    pub reason: PrimaryReason,
}

string_enum! {
    /// How a volume got its primary. The text follows the node's name.
    pub enum PrimaryReason {
        FirstTask = "where its first task was placed",
        ExistingData = "where it existed before its first task",
        RelativePath = "where the Compose file with the relative path was deployed",
        Command = "which a user chose",
        Move = "to which it was moved",
        Failover = "whose standby has taken over",
        Restore = "on which it was restored",
    }
}

/// The record that one node has the data of a volume, or is going to have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeHolder {
    pub since: Stamp,
    pub phase: VolumeHolderPhase,
    /// This is set after `skep node rm`. The data is still on the machine's disk.
    pub removed_node: Option<NodeIdentity>,
    /// The named volume in which the node has last reported files.
    pub instance: Option<VolumeInstance>,
}

/// The named volumes of a node, by their names.
pub type NamedVolumes = BTreeMap<String, NamedVolume>;

/// What a node reports about one of its named volumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamedVolume {
    /// `None` if the node cannot look into the volume, or its file system has no times of creation.
    pub instance: Option<VolumeInstance>,
    pub is_empty: bool,
}

/// Tells a named volume from an earlier one with the same name, which was removed. It is the time
/// at which Docker Engine has created the volume's folder, and is only compared for equality.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeInstance(pub u64);

impl NamedVolume {
    /// Whether this is not the volume that has had the data, but an empty one in its place.
    /// `docker run -v NAME:…` creates such a volume if the name is missing.
    ///
    /// Another volume with files is no loss: a user has restored it by hand, or has moved Docker's
    /// data to another disk.
    pub fn is_empty_replacement(self, with_data: Option<VolumeInstance>) -> bool {
        let is_other = with_data
            .zip(self.instance)
            .is_some_and(|(recorded, reported)| recorded != reported);
        is_other && self.is_empty
    }
}

/// Whether a node is about to create a volume, should have it, or must delete it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeHolderPhase {
    /// A task is going to create it, or may have done so without a report yet.
    Expected,
    /// The node has had it. If the node does not have it now, data is missing.
    Present,
    /// A user removed the volume, and the node has yet to delete it.
    Leaving,
}

/// What identifies a machine that is no longer a member, in case it joins again as a new node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub name: Name,
    pub hostname: String,
    /// A node that was a member before this time is another machine.
    pub left_at: Timestamp,
}

impl Volume {
    pub fn new(name: VolumeName, options: VolumeOptions, created: Stamp) -> Volume {
        Volume {
            name,
            options,
            created,
            primary: None,
            owners: BTreeMap::new(),
            is_input: false,
            holders: BTreeMap::new(),
            standby: None,
            move_failure: None,
            lost_writes: None,
            epoch: 0,
        }
    }

    /// Whether skep looks after the content. A device or an input only pins its tasks: skep never
    /// copies it or backs it up.
    pub fn is_data(&self) -> bool {
        self.name.kind() != VolumeKind::Device && !self.is_input
    }

    pub fn primary_node(&self) -> Option<NodeId> {
        self.primary.map(|it| it.node)
    }

    pub fn phase_on(&self, node: NodeId) -> Option<VolumeHolderPhase> {
        self.holders.get(&node).map(|it| it.phase)
    }

    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.phase_on(node) == Some(VolumeHolderPhase::Leaving)
    }
}

impl VolumeMount {
    /// Whether every node sees the same data.
    pub fn is_on_network(&self) -> bool {
        if let Some(plugin) = self.plugin()
            && !LOCAL_PLUGINS.iter().any(|it| plugin.contains(it))
        {
            return true;
        }

        let file_system = self.options.get("type");
        file_system.is_some_and(|it| NETWORK_FILE_SYSTEMS.contains(&it.as_str()))
    }

    /// Returns the driver, unless it is the one that is part of Docker Engine.
    pub fn plugin(&self) -> Option<&str> {
        self.driver.as_deref().filter(|it| *it != "local")
    }

    pub fn volume_options(&self) -> VolumeOptions {
        VolumeOptions {
            driver: self.driver.clone(),
            driver_options: self.options.clone(),
            labels: self.labels.clone(),
        }
    }
}

/// Returns the folder if these options of the driver `local` do nothing but bind one.
pub fn bound_folder(driver_options: &BTreeMap<String, String>) -> Option<&str> {
    let mut flags = driver_options.get("o")?.split(',');
    let folder = driver_options.get("device")?.trim_end_matches('/');

    // The kernel ignores the type of a bind mount.
    let is_bind = flags.any(|it| matches!(it, "bind" | "rbind"));
    let is_data = VolumeName::new(folder).kind() == VolumeKind::Bind && !is_system_path(folder);
    (is_bind && folder.starts_with('/') && is_data).then_some(folder)
}

/// The opposite of [`bound_folder`].
pub fn options_to_bind(folder: &str) -> BTreeMap<String, String> {
    let options = [("type", "none"), ("o", "bind"), ("device", folder)];
    options
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_volumes_are_recognized_by_driver_and_type() {
        let named = VolumeMount {
            name: Some("data".to_owned()),
            ..VolumeMount::default()
        };
        let with_driver = |driver: &str| VolumeMount {
            driver: Some(driver.to_owned()),
            ..named.clone()
        };
        let with_type = |kind: &str| {
            let options = [("type".to_owned(), kind.to_owned())].into();
            VolumeMount {
                options,
                ..named.clone()
            }
        };
        let cases = [
            (named.clone(), false),
            (with_driver("local"), false),
            (with_driver("rclone"), true),
            (with_driver("local-persist"), false),
            (with_type("none"), false),
            (with_type("tmpfs"), false),
            (with_type("nfs"), true),
        ];
        for (mount, is_on_network) in cases {
            assert_eq!(mount.is_on_network(), is_on_network, "{mount:?}");
        }
    }

    #[test]
    fn a_name_shows_its_kind_and_source() {
        for (name, described, is_of_one_service) in [
            ("shop_data", "volume shop_data", false),
            ("/srv/a:b", "bind mount /srv/a:b", false),
            ("replica:/srv/pg", "bind mount /srv/pg", true),
            ("zigbee:/dev/ttyUSB0", "device /dev/ttyUSB0", true),
        ] {
            let name = VolumeName::new(name);
            assert_eq!(name.describe(), described);
            assert_eq!(name.is_of_one_service(), is_of_one_service, "{name}");
        }
    }
}
