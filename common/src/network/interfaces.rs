//! The names of network interfaces.

/// skep's bridges are named by this and the ID of their network.
pub const BRIDGE_PREFIX: &str = "sk";
const OWN_BRIDGE_LENGTH: usize = 15;
/// The devices of floating addresses must not begin like bridges, which the firewall trusts more.
pub const FLOATING_PREFIX: &str = "ipskep";
/// The names of skep's other interfaces begin with these.
const OWN_PREFIXES: &[&str] = &["skep", "vxskep", "wgskep", FLOATING_PREFIX];
/// The interfaces of container engines and hypervisors begin with these.
const VIRTUAL_PREFIXES: &[&str] = &["docker", "br-", "veth", "virbr", "vx"];

/// Whether the interface belongs to a container engine, a hypervisor or skep. Other machines cannot
/// reach its addresses.
pub fn is_virtual_interface(interface: &str) -> bool {
    is_own_interface(interface) || starts_with_any(interface, VIRTUAL_PREFIXES)
}

pub fn is_own_interface(interface: &str) -> bool {
    let is_bridge = interface.starts_with(BRIDGE_PREFIX) && interface.len() == OWN_BRIDGE_LENGTH;
    is_bridge || starts_with_any(interface, OWN_PREFIXES)
}

/// Whether Docker Engine or skep has certainly created the interface. Unlike
/// [`is_virtual_interface`], this is false for a user's bridge such as `br-lan`.
pub fn is_container_interface(interface: &str) -> bool {
    let is_network_id = |it: &str| it.len() == 12 && it.bytes().all(|it| it.is_ascii_hexdigit());

    is_own_interface(interface)
        || starts_with_any(interface, &["docker", "veth"])
        || interface.strip_prefix("br-").is_some_and(is_network_id)
}

fn starts_with_any(interface: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| interface.starts_with(prefix))
}
