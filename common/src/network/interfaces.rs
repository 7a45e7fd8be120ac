//! The names of network interfaces.

/// skep's bridges are named by this and the ID of their network.
pub const BRIDGE_PREFIX: &str = "sk";
const OWN_BRIDGE_LENGTH: usize = 15;

/// Whether the interface belongs to a container engine, a hypervisor or skep. Other machines cannot
/// reach its addresses.
pub fn is_virtual_interface(interface: &str) -> bool {
    let others = ["docker", "br-", "veth", "virbr", "vx"];
    is_own_interface(interface) || others.iter().any(|prefix| interface.starts_with(prefix))
}

pub fn is_own_interface(interface: &str) -> bool {
    let is_bridge = interface.starts_with(BRIDGE_PREFIX) && interface.len() == OWN_BRIDGE_LENGTH;
    is_bridge
        || ["skep", "vxskep", "wgskep"]
            .iter()
            .any(|prefix| interface.starts_with(prefix))
}
