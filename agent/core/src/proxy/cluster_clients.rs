//! Recognizes the containers and the ordinary users of the nodes, which are not the local network.
//! Otherwise, a public application that fetches URLs would open all local sites.
//!
//! A container of this node has its own address. The others have that of their node, whose firewall
//! gives them certain source ports. The proxy replaces such an address by the node's tunnel address
//! when it accepts the connection, so rules, logs and applications all see the same client.

use crate::network::LocalView;
use common::network::Subnet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

/// The source ports of a node's containers and ordinary users.
pub const CLUSTER_PORTS: RangeInclusive<u16> = 1_024..=32_767;
/// The source ports of root, which counts as its machine. These are the usual ones of clients.
pub const ROOT_PORTS: RangeInclusive<u16> = 32_768..=u16::MAX;
/// The address of ordinary users who connect to `localhost`.
const LOOPBACK_USER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterClients {
    /// The networks of containers.
    subnets: Vec<Subnet>,
    /// The tunnel address of each node, by each address from which its users can connect.
    of_nodes: BTreeMap<IpAddr, IpAddr>,
    of_this_node: Option<IpAddr>,
    /// All addresses that [`ClusterClients::identify`] gives to clients.
    assigned: BTreeSet<IpAddr>,
}

impl ClusterClients {
    pub(super) fn new(view: &LocalView) -> ClusterClients {
        let mut of_nodes = BTreeMap::new();
        for peer in view.map.peers.values() {
            let addresses = peer.other_addresses.iter().chain([&peer.address]);
            of_nodes.extend(addresses.map(|it| (*it, peer.inner)));
        }

        // A user can also connect from these. They do not show on which node that is.
        let of_this_node = view.map.peers.get(&view.own).map(|it| it.inner);
        if let Some(inner) = of_this_node {
            let floating = view
                .map
                .floating
                .all
                .iter()
                .map(|it| it.floating.address.into());
            let gateways = view.map.segments.values().map(|it| it.gateway);
            of_nodes.extend(floating.chain(gateways).map(|it| (it, inner)));
        }

        let of_networks = view.map.segments.values().map(|it| it.subnet);
        ClusterClients {
            subnets: of_networks.chain(view.engine_subnets.clone()).collect(),
            assigned: of_nodes.values().copied().chain([LOOPBACK_USER]).collect(),
            of_nodes,
            of_this_node,
        }
    }

    /// Returns the address that stands for the peer of a connection. `own` is an address of this
    /// machine: that of the peer if it is one, or else the one to which the peer has connected.
    pub fn identify(&self, peer: SocketAddr, own: IpAddr) -> IpAddr {
        let address = peer.ip().to_canonical();
        let Some(of_this_node) = self.of_this_node else {
            return address;
        };

        // The firewall has no rules for IPv6, so root cannot be recognized there.
        if address.is_ipv4() && ROOT_PORTS.contains(&peer.port()) {
            address
        } else if address.is_loopback() {
            LOOPBACK_USER
        } else if address == own.to_canonical() {
            of_this_node
        } else {
            self.of_nodes.get(&address).copied().unwrap_or(address)
        }
    }

    pub(super) fn contains(&self, client: IpAddr) -> bool {
        self.network_of(client).is_some()
    }

    /// Whether a subnet in a user's rule means this client. One that is wider than a network of
    /// the cluster, such as 10.0.0.0/8, includes its containers only by accident.
    pub(super) fn is_meant(&self, subnet: Subnet, client: IpAddr) -> bool {
        subnet.contains(client) && self.network_of(client).is_none_or(|it| it.covers(subnet))
    }

    fn network_of(&self, client: IpAddr) -> Option<Subnet> {
        if !self.assigned.contains(&client) {
            self.subnets.iter().copied().find(|it| it.contains(client))
        } else if client.is_loopback() {
            Some(Subnet::LOOPBACK)
        } else {
            Some(Subnet::single(client))
        }
    }
}
