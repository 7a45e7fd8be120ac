//! The reasons why an allocation fails.

use common::Name;
use common::network::{Protocol, Subnet};
use common::task::Slot;
use std::net::IpAddr;

/// Why an address, a subnet or a port cannot be allocated.
///
/// A network or a service that is given as a `String` is its name, or its ID if it no longer
/// exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AllocationError {
    #[error("the cluster already has {count} nodes, the maximum")]
    TooManyNodes { count: usize },
    #[error("network {network} has no subnet for tasks")]
    NoSubnet { network: String },
    #[error(
        "network {network}: {reserved} is reserved for addresses of nodes; choose another subnet"
    )]
    SubnetOfNodes { network: Name, reserved: Subnet },
    #[error(
        "no free subnet for network {network}: all candidates are routed on a node or used by \
         another network; choose one with `skep network create --subnet SUBNET {network}`, or \
         with `ipam` in the compose file"
    )]
    NoFreeSubnet { network: Name },
    #[error(
        "network {network} has no free virtual IP for another service: remove unused services, or \
         create a larger network (`--subnet`)"
    )]
    NoFreeVirtualIp { network: String },
    #[error("port {port}/{protocol} is reserved for skep on every node: publish another port")]
    ReservedPort { port: u16, protocol: Protocol },
    #[error(
        "no free port for service {service} in {first}-{last}: choose the published port yourself"
    )]
    NoFreePort {
        service: Name,
        first: u16,
        last: u16,
    },
    #[error(
        "network {network} has no free address for a task on this node: remove unused services, \
         or create a larger network (`--subnet`)"
    )]
    NoFreeTaskAddress { network: String },
    /// A fixed address belongs to a task that has not asked for it.
    #[error(
        "{address} on network {network} was assigned to {service}.{slot} automatically: `skep \
         service update --force {service}` gives it another address"
    )]
    AssignedAutomatically {
        address: IpAddr,
        network: String,
        service: String,
        slot: Slot,
    },
    #[error("{address} on network {network} is already in use by {service}")]
    AddressInUse {
        address: IpAddr,
        network: String,
        service: String,
    },
    #[error(
        "{address} cannot be assigned to a task on network {network}: choose an address in \
         {subnet}, but not the first, the last, the gateway, a reserved address, or one in \
         {virtual_ips}, the range for virtual IPs (part of `ip_range`, if set)"
    )]
    NotForTasks {
        address: IpAddr,
        network: String,
        subnet: Subnet,
        virtual_ips: Subnet,
    },
}
