//! What `skep doctor` has found out about a machine. `None` means that a fact is not available.

use super::firewall::Firewall;
use common::Name;
use common::doctor::Link;
use common::network::Subnet;
use common::node::NodeKind;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// All that `skep doctor` has found out about a machine, before it is judged.
#[derive(Debug, Clone)]
pub struct Facts {
    pub kind: NodeKind,
    pub daemon: Daemon,
    pub engine: Option<Engine>,
    pub kernel: Kernel,
    pub clock: Clock,
    pub uplink: Option<Uplink>,
    pub cluster: Cluster,
    pub firewall: Option<Firewall>,
    pub links: Vec<Link>,
    /// The routes of the machine, without default routes and skep's own.
    pub routes: Vec<Route>,
    /// This is `None` if the uplink is no Wi-Fi device.
    pub wifi: Option<WiFi>,
    pub voltage: Option<Voltage>,
    /// The disks with the data of Docker Engine and of skep, each once.
    pub disks: Vec<Disk>,
}

/// Whether skep's daemon runs on the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    Running,
    /// The daemon waits for the unlock key.
    Locked,
    Stopped,
}

/// Whether Docker Engine is installed and responds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Engine {
    Running {
        version: String,
    },
    NotInstalled,
    Stopped,
    /// It answers pings, but other calls take long.
    Busy,
    Hanging,
    Unusable {
        reason: String,
    },
}

/// The version and the features of the running kernel.
#[derive(Debug, Clone)]
pub struct Kernel {
    /// The output of `uname -r`.
    pub release: String,
    pub modules: Modules,
    pub has_memory_cgroup: bool,
    /// The file with the kernel's command line, on a Raspberry Pi.
    pub cmdline: Option<File>,
}

/// Which kernel modules the machine lacks. Each set has those of [`super::MODULES`] that are
/// neither loaded, built in, nor installed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Modules {
    Installed {
        missing: BTreeSet<&'static str>,
    },
    /// An upgrade has replaced the modules of the running kernel with those of a newer one.
    Replaced {
        missing: BTreeSet<&'static str>,
    },
    /// The machine has no modules at all, as in a container.
    Unknown,
}

/// A text file of the machine, with its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    pub path: String,
    pub content: String,
}

/// Whether the machine's clock is synchronized, and how far it is off.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    pub time_service: Option<TimeService>,
    /// The difference from the leader's clock.
    pub offset_millis: Option<i64>,
}

/// The state of the service that synchronizes the clock by NTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeService {
    Synchronized,
    /// It runs, but has not reached a time server.
    Waiting,
    Disabled,
    NotInstalled,
}

/// The network device with the address at which other nodes reach this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    pub device: String,
    pub address: IpAddr,
    pub subnet: Subnet,
    pub mtu: u32,
}

/// What the cluster needs from this machine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cluster {
    pub is_member: bool,
    /// Why a manager does not accept this machine, with the remedy.
    pub refusal: Option<String>,
    /// This is `None` on a worker.
    pub manager_port: Option<u16>,
    /// The addresses of the other nodes.
    pub peers: BTreeSet<IpAddr>,
    pub networks: Vec<Network>,
    /// Why the agent cannot configure the networks in the kernel.
    pub network_error: Option<String>,
}

/// An overlay network of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    pub name: Name,
    pub subnet: Subnet,
}

/// An entry of the machine's routing table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    pub device: String,
    pub subnet: Subnet,
}

/// The settings of the machine's Wi-Fi device.
#[derive(Debug, Clone, Copy)]
pub struct WiFi {
    pub saves_power: Option<bool>,
    pub has_network_manager: bool,
}

/// Whether the board has reported undervoltage, now or earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voltage {
    Normal,
    WasLow,
    Low,
}

/// The size and the free space of the disk that contains a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    pub folder: String,
    pub free_bytes: u64,
    pub total_bytes: u64,
}
