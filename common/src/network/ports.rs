//! Ports that skep's daemons use themselves.

use super::Protocol;

/// The managers serve gRPC on this port, for all nodes and the command line.
pub const MANAGER: u16 = 7373;
/// Agents send their heartbeats to each other on this port.
pub const PEER_HEARTBEAT: u16 = 7374;
/// This TCP port is for transfers between nodes, such as copies of images, and for probes of nodes
/// whose heartbeat is late.
pub const TRANSFER: u16 = 7374;
/// This port carries the VXLAN traffic between containers on different nodes.
pub const TUNNEL: u16 = 7375;
/// This port carries the WireGuard traffic of encrypted networks.
pub const WIREGUARD: u16 = 7376;
/// This port carries the VXLAN traffic of encrypted networks, inside the WireGuard tunnel.
pub const ENCRYPTED_TUNNEL: u16 = 7377;
/// The managers serve the dashboard on this port, once a user has started it.
pub const DASHBOARD: u16 = 7380;
/// The agent serves DNS on this port, for the containers of its node.
pub const DNS: u16 = 5399;

/// Services cannot publish these ports: that would cut off all nodes.
pub const RESERVED: [(u16, Protocol); 8] = [
    (MANAGER, Protocol::Tcp),
    (PEER_HEARTBEAT, Protocol::Udp),
    (TRANSFER, Protocol::Tcp),
    (TUNNEL, Protocol::Udp),
    (WIREGUARD, Protocol::Udp),
    (ENCRYPTED_TUNNEL, Protocol::Udp),
    (DNS, Protocol::Tcp),
    (DNS, Protocol::Udp),
];
