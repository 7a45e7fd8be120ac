//! Networks, published ports and the network settings of services.

pub mod connections;
pub mod external;
pub mod floating;
mod interfaces;
pub mod map;
pub mod ports;
pub mod proxies;
pub mod report;
mod spec;
mod subnet;
pub mod watch;

pub use interfaces::{
    BRIDGE_PREFIX, FLOATING_PREFIX, is_container_interface, is_own_interface, is_virtual_interface,
};
pub use spec::{AddressPool, BadOption, Network, NetworkDriver, NetworkSpec};
pub use subnet::{BadSubnet, Subnet};

use crate::id::NetworkId;
use crate::name::Name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// The network of services that publish ports but are on no other network with outside access.
/// Its services reach each other only through published ports.
pub const INGRESS: &str = "ingress";

/// The label with which the bridge network of an engine names its network of the cluster.
pub const NETWORK_LABEL: &str = "skep.network.id";

/// The WireGuard public key of a node. The private key never leaves the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

/// A published port: clients outside the cluster can connect to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    pub target: u16,
    /// Without a number, the cluster assigns a free port.
    pub published: Option<u16>,
    pub protocol: Protocol,
    pub mode: PortMode,
    /// `None` means all addresses of the node, `0.0.0.0` those of IPv4, and `::` those of IPv6.
    pub host_ip: Option<IpAddr>,
    /// Whether a port in ingress mode also answers on IPv6, as under Docker Compose. In host mode,
    /// `host_ip` decides that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ipv6: bool,
    /// Only clients in these networks may connect. An empty list allows all clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowed_sources: Vec<Subnet>,
}

impl Port {
    /// Returns its address, unless that includes all IPv4 addresses, as ingress mode requires.
    pub fn restricting_address(&self) -> Option<IpAddr> {
        self.host_ip.filter(|it| *it != Ipv4Addr::UNSPECIFIED)
    }

    /// Whether one node cannot open both ports.
    pub fn conflicts_with(&self, other: &Port) -> bool {
        let have_common_address = match (self.host_ip, other.host_ip) {
            (Some(one), Some(other)) => {
                let has_wildcard = one.is_unspecified() || other.is_unspecified();
                one == other || has_wildcard && one.is_ipv4() == other.is_ipv4()
            }
            (None, _) | (_, None) => true,
        };

        let have_same_number = self.published.is_some() && self.published == other.published;
        have_same_number && self.protocol == other.protocol && have_common_address
    }
}

string_enum! {
    /// The transport protocol of a port.
    #[derive(PartialOrd, Ord)]
    pub enum Protocol {
        Tcp = "tcp",
        Udp = "udp",
        Sctp = "sctp",
    }
}

string_enum! {
    /// On which nodes a published port is open.
    pub enum PortMode {
        /// The port is open on every node, no matter which nodes run the tasks.
        Ingress = "ingress",
        /// The port is open only on the node that runs the task.
        Host = "host",
    }
}

/// Ports that a container exposes to other containers on its networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedPort {
    pub first: u16,
    pub last: u16,
    pub protocol: Protocol,
}

/// The ports on which a task accepts connections from other containers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListeningPorts {
    pub tcp: BTreeSet<u16>,
}

impl ListeningPorts {
    /// The ports are few, because every node gets them with the network map.
    const COUNT_MAX: usize = 16;

    /// Keeps only the lowest ports if there are many.
    pub fn new(tcp: BTreeSet<u16>) -> ListeningPorts {
        ListeningPorts {
            tcp: tcp.into_iter().take(Self::COUNT_MAX).collect(),
        }
    }
}

string_enum! {
    /// What the DNS name of a service resolves to.
    #[derive(Default)]
    pub enum EndpointMode {
        /// One virtual IP for all tasks.
        #[default]
        VirtualIp = "vip",
        /// The IP addresses of the tasks.
        DnsRoundRobin = "dnsrr",
    }
}

/// Settings of a service on one of its networks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// The network's ID, filled in by the managers: several networks can have had the same name. It
    /// stays `None` for a network of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkId>,
    pub aliases: Vec<String>,
    /// DNS names that only this service can resolve, each with the full name of its target service.
    pub links: BTreeMap<String, Name>,
    pub ipv4_address: Option<IpAddr>,
    pub ipv6_address: Option<IpAddr>,
    /// Published ports use the network with the highest priority.
    pub priority: i64,
    pub driver_options: BTreeMap<String, String>,
}
