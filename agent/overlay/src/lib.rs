//! Applies the network configuration from `agent_core::network` to the kernel. It stays when the
//! agent stops, and the next agent takes it over without interrupting connections.

mod conntrack;
mod error;
mod firewall;
pub mod floating;
mod iptables;
mod kernel;
mod keys;
mod routes;
mod sysctls;
mod wireguard;

pub use conntrack::{forget_closed_connections, has_open_connections};
pub use error::KernelError;
pub use iptables::has_input_rules;
pub use kernel::KernelNetwork;
pub use keys::WireGuardKeys;
pub use netlink::AddressChanges;

/// Returns a number that changes whenever any program changes the rules of nftables, or `None` if
/// the kernel has no nftables.
pub async fn rules_generation() -> Option<u32> {
    let nftables = netlink::nftables::Nftables::open().ok()?;
    nftables.generation().await.ok()
}
