//! The machine's own properties, which need no container engine: addresses, routes, boot time.

use agent_core::doctor::facts::Route;
use agent_core::{lease::BootTime, worker::AgentStart};
use common::image::platform::Platform;
use common::network::Subnet;
use common::network::{is_container_interface, is_own_interface, is_virtual_interface};
use common::node::resources::{GenericResources, Resources};
use common::node::{Engine, NodeDescription};
use nix::ifaddrs::InterfaceAddress;
use std::io::{self, ErrorKind};
use std::{collections::BTreeSet, net::IpAddr, path::Path, time::Duration};

const BOOT_MARK_FILE: &str = "agent-ran";
const ROUTES: &str = "/proc/net/route";
const PREFIX_LENGTH_MIN: u32 = 8;
const BOOT_TIME_MAX: Duration = Duration::from_secs(180);

/// Returns the time since the machine booted, suspend included.
pub(crate) fn boot_time() -> BootTime {
    let nanos = runtime::clock::since_boot().as_nanos();
    BootTime(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Whether the machine has booted so recently that its services may still be starting.
pub(crate) fn is_booting() -> bool {
    runtime::clock::since_boot() < BOOT_TIME_MAX
}

/// Returns the description of this node without the engine's part.
pub(crate) fn description() -> NodeDescription {
    NodeDescription {
        hostname: hostname(),
        addresses: source_addresses(),
        subnets: subnets(),
        foreign_ports: BTreeSet::new(),
        external_containers: Vec::new(),
        floating_addresses: BTreeSet::new(),
        platform: Platform::from_machine(std::env::consts::OS, std::env::consts::ARCH),
        resources: Resources::NONE,
        generic: GenericResources::new(),
        engine: Engine::default(),
        program_version: env!("CARGO_PKG_VERSION").to_owned(),
        public_key: None,
        feature_level: common::cluster::FEATURE_LEVEL,
        is_distant: false,
    }
}

/// Returns the time that all CPUs have worked since the boot, and the total time, in ticks.
pub(crate) fn cpu_ticks() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    let all_cpus = text.lines().next()?;
    let numbers = all_cpus.split_whitespace().filter_map(|it| it.parse().ok());
    let ticks: [u64; 8] = numbers.take(8).collect::<Vec<_>>().try_into().ok()?;

    let [_user, _nice, _system, idle, io_wait, ..] = ticks;
    let total: u64 = ticks.iter().sum();
    Some((total - idle - io_wait, total))
}

pub(crate) fn hostname() -> String {
    let name = nix::unistd::gethostname()
        .ok()
        .and_then(|it| it.into_string().ok());
    name.filter(|it| !it.is_empty())
        .unwrap_or_else(|| "node".to_owned())
}

/// Returns the IPv4 addresses at which other machines may reach this one, without loopback and
/// without the interfaces of container engines.
pub(crate) fn addresses() -> nix::Result<BTreeSet<IpAddr>> {
    let interfaces =
        nix::ifaddrs::getifaddrs()?.filter(|it| !is_virtual_interface(&it.interface_name));
    let addresses = interfaces.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip()));
    Ok(addresses
        .filter(|it| !it.is_loopback())
        .map(IpAddr::V4)
        .collect())
}

/// Returns all addresses from which this machine may connect to others, with IPv4 and IPv6. The
/// proxies of the other nodes would take a missing one for a device of the local network.
pub(crate) fn source_addresses() -> Vec<IpAddr> {
    let mut found = BTreeSet::new();

    for interface in nix::ifaddrs::getifaddrs().into_iter().flatten() {
        if let Some(address) = interface.address
            && !is_container_interface(&interface.interface_name)
        {
            found.extend(address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip())));
            found.extend(address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())));
            found.extend(anycast_address(&interface));
        }
    }
    found.into_iter().filter(|it| !it.is_loopback()).collect()
}

/// A machine that forwards IPv6 also owns the first address of each subnet, such as `fd00::`, and
/// its users can connect from there. No interface lists this address.
fn anycast_address(interface: &InterfaceAddress) -> Option<IpAddr> {
    let address = interface.address?.as_sockaddr_in6()?.ip();
    let mask = interface.netmask?.as_sockaddr_in6()?.ip();

    // In a subnet of two addresses, the first one belongs to an ordinary machine.
    let host_bits = mask.to_bits().count_zeros();
    (host_bits > 1).then_some(IpAddr::V6(address & mask))
}

/// The interface name of routes that reject packets.
const NO_INTERFACE: &str = "*";

/// Returns the IPv4 subnets to which this machine has a route, the engine's other networks
/// included. The cluster's networks must not overlap with them.
pub(crate) fn subnets() -> Vec<Subnet> {
    let distinct: BTreeSet<Subnet> = routes().iter().map(|it| it.subnet).collect();
    distinct.into_iter().collect()
}

pub(crate) fn routes() -> Vec<Route> {
    let table = std::fs::read_to_string(ROUTES).unwrap_or_default();
    table.lines().skip(1).filter_map(route).collect()
}

/// Parses `eth0 0001A8C0 00000000 0001 0 0 100 00FFFFFF …`: the interface, the destination and, in
/// the eighth column, the mask, both as the kernel has them in memory. Ignores the default route,
/// and the two `/1` routes with which VPNs replace it.
fn route(line: &str) -> Option<Route> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok();
    let interface = *fields.first()?;
    let destination = IpAddr::from(number(1)?.to_ne_bytes());
    let prefix_length = number(7)?.count_ones();

    if prefix_length < PREFIX_LENGTH_MIN || interface == NO_INTERFACE || is_own_interface(interface)
    {
        return None;
    }

    let subnet = Subnet::new(destination, u8::try_from(prefix_length).ok()?)?;
    if subnet.first().is_loopback() {
        return None;
    }

    let device = interface.to_owned();
    Some(Route { device, subnet })
}

/// Returns whether an agent has run since the boot. The mark is a file on a tmpfs, so it is missing
/// after a reboot. The kernel's boot ID is not suitable, because hosts that share a kernel also
/// share the boot ID.
pub(crate) fn boot_mark(run_dir: &Path) -> AgentStart {
    if run_dir.join(BOOT_MARK_FILE).exists() {
        AgentStart::Restart
    } else {
        AgentStart::FirstSinceBoot
    }
}

/// Called after the agent has handled the containers that were stopped by the reboot.
pub(crate) fn write_boot_mark(run_dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(run_dir)?;
    match std::fs::File::create_new(run_dir.join(BOOT_MARK_FILE)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

pub(crate) fn erase_boot_mark(run_dir: &Path) -> io::Result<()> {
    runtime::files::erase(&run_dir.join(BOOT_MARK_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boot_mark_is_written_once() {
        let folder = tempfile::tempdir().unwrap();
        let run_dir = folder.path().join("run");
        assert_eq!(boot_mark(&run_dir), AgentStart::FirstSinceBoot);
        write_boot_mark(&run_dir).unwrap();
        write_boot_mark(&run_dir).unwrap();
        assert_eq!(boot_mark(&run_dir), AgentStart::Restart);
    }

    #[test]
    fn subnets_are_read_from_routes() {
        for (line, expected) in [
            (
                "eth0 0001A8C0 00000000 0001 0 0 100 00FFFFFF 0 0 0",
                Some("192.168.1.0/24"),
            ),
            ("eth0 00000000 0101A8C0 0003 0 0 100 00000000 0 0 0", None),
            (
                "br-5f0e3c1a9b7d 000012AC 00000000 0001 0 0 0 0000FFFF 0 0 0",
                Some("172.18.0.0/16"),
            ),
            (
                "sk0123456789abc 0000C00A 00000000 0001 0 0 0 00F0FFFF 0 0 0",
                None,
            ),
            ("* 0000C00A 00000000 0201 0 0 -1 00F0FFFF 0 0 0", None),
            ("vxskep 0010C00A 02F0FF0A 0003 0 0 0 00C0FFFF 0 0 0", None),
            (
                "vxlan.calico 0000F40A 00000000 0003 0 0 0 0000FFFF 0 0 0",
                Some("10.244.0.0/16"),
            ),
        ] {
            let found = route(line).map(|it| it.subnet.to_string());
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn addresses_exclude_loopback() {
        assert!(addresses().unwrap().iter().all(|it| !it.is_loopback()));
    }
}
