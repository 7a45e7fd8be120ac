//! Applies the network configuration from `agent_core::network` to the kernel. It stays when the
//! agent stops, and the next agent takes it over without interrupting connections.

mod conntrack;
mod error;
mod firewall;
mod iptables;
mod kernel;
mod keys;
mod routes;
mod sysctls;
mod wireguard;

pub use conntrack::forget_closed_connections;
pub use error::KernelError;
pub use kernel::KernelNetwork;
pub use keys::WireGuardKeys;
pub use netlink::AddressChanges;
