//! VXLAN devices, routes, routing rules and neighbor entries.

use crate::error::{Context, KernelError};
use crate::firewall::{INGRESS_NODE_MARK, INGRESS_NODE_MASK};
use agent_core::network::difference::TunnelChange;
use agent_core::network::kernel_state::{RouteEntry, TunnelDevice};
use agent_core::network::plan::{Bridge, TUNNEL_OVERHEAD};
use agent_core::network::tunnel::Tunnel;
use agent_core::network::{BRIDGE_PREFIX, MacAddress};
use common::network::{Subnet, is_virtual_interface};
use netlink::route::{
    Address, ArpEntry, Device, FdbEntry, Jump, JumpRule, Route, RouteSocket, Rule, Vxlan,
};
use nix::libc::{RTN_LOCAL, RTN_UNICAST, RTN_UNREACHABLE};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

/// Routing protocol number that marks skep's routes and rules (`proto 73`).
const PROTOCOL: u8 = 73;
const DEFAULT_MTU: u32 = 1_500;
/// The index of `lo` in every network namespace.
const LOOPBACK_DEVICE: u32 = 1;
/// The kernel's routing tables.
const TABLE_MAIN: u32 = 254;
const TABLE_LOCAL: u32 = 255;
/// The routing table for replies through a node has this number plus the node's number.
const TABLE_RETURN: u32 = 737_500_000;
/// skep's rules come before the kernel's default rules, and before those of a VPN.
const RULE_PRIORITY: u32 = 737;
/// An unreachable route has a lower priority than every usable one.
const UNREACHABLE_METRIC: u32 = 737_500;

pub(crate) struct Routes {
    socket: RouteSocket,
    /// Interface indexes of the tunnels.
    tunnels: BTreeMap<Tunnel, u32>,
}

/// All network devices.
pub(crate) struct Devices(Vec<Device>);

impl Devices {
    /// skep's bridges by name.
    pub(crate) fn bridges(&self) -> BTreeMap<String, Bridge> {
        let mut bridges = BTreeMap::new();
        for device in &self.0 {
            if device.kind == "bridge"
                && device.name.starts_with(BRIDGE_PREFIX)
                && let Some(mac) = device.mac
            {
                let bridge = Bridge {
                    device: device.index,
                    mac: MacAddress(mac),
                };
                bridges.insert(device.name.clone(), bridge);
            }
        }
        bridges
    }

    /// Ports of skep's bridges without hairpin mode.
    fn ports_without_hairpin(&self) -> impl Iterator<Item = u32> {
        let bridges: BTreeSet<u32> = self.bridges().values().map(|it| it.device).collect();
        let is_port = move |it: &&Device| it.master.is_some_and(|it| bridges.contains(&it));
        self.0
            .iter()
            .filter(is_port)
            .filter(|it| !it.has_hairpin)
            .map(|it| it.index)
    }

    fn named(&self, name: &str) -> Option<&Device> {
        self.0.iter().find(|it| it.name == name)
    }
}

/// Whether a device probably merges received packets (GRO), judged by its bus. For a bridge or
/// bond, all its ports have to.
fn has_gro(device: &Path) -> bool {
    let bus = std::fs::read_link(device.join("device/subsystem")).unwrap_or_default();
    let is_usb_or_wifi = bus.ends_with("usb") || device.join("phy80211").exists();
    let is_tun = device.join("tun_flags").exists();
    if is_usb_or_wifi || is_tun {
        return false;
    }

    let Ok(entries) = std::fs::read_dir(device) else {
        return true;
    };
    entries
        .flatten()
        .filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"lower_"))
        .all(|port| has_gro(&port.path()))
}

impl Routes {
    pub(crate) fn open() -> Result<Routes, KernelError> {
        let socket = RouteSocket::open().context("open a netlink socket for routes")?;
        Ok(Routes {
            socket,
            tunnels: BTreeMap::new(),
        })
    }

    pub(crate) async fn devices(&mut self) -> Result<Devices, KernelError> {
        let devices = Devices(self.socket.list().await.context("list devices")?);

        self.tunnels.clear();
        for tunnel in Tunnel::ALL {
            if let Some(device) = devices.named(tunnel.device()) {
                self.tunnels.insert(tunnel, device.index);
            }
        }
        Ok(devices)
    }

    /// MTU inside the tunnel, from the device with this address.
    pub(crate) async fn tunnel_mtu(
        &self,
        devices: &Devices,
        local: IpAddr,
    ) -> Result<u32, KernelError> {
        let device = self.device_with(local, devices).await?;
        let mtu = device.and_then(|it| it.mtu).unwrap_or(DEFAULT_MTU);
        Ok(mtu.saturating_sub(TUNNEL_OVERHEAD))
    }

    /// Whether the node has a public address that none of its devices has.
    pub(crate) async fn is_behind_nat(
        &self,
        devices: &Devices,
        local: IpAddr,
    ) -> Result<bool, KernelError> {
        Ok(common::node::is_public(local) && self.device_with(local, devices).await?.is_none())
    }

    /// The devices whose subnets contain this address, without the bridges of containers.
    pub(crate) async fn uplinks(
        &self,
        devices: &Devices,
        local: IpAddr,
    ) -> Result<BTreeSet<u32>, KernelError> {
        let addresses = self.addresses().await?;
        let is_on_subnet = |it: &&Address| {
            Subnet::new(it.address.into(), it.prefix_bits).is_some_and(|it| it.contains(local))
        };
        let on_subnet: BTreeSet<u32> = addresses
            .iter()
            .filter(is_on_subnet)
            .map(|it| it.device)
            .collect();

        let uplinks = devices
            .0
            .iter()
            .filter(|it| on_subnet.contains(&it.index) && !is_virtual_interface(&it.name))
            .map(|it| it.index)
            .collect();
        Ok(uplinks)
    }

    async fn device_with<'a>(
        &self,
        address: IpAddr,
        devices: &'a Devices,
    ) -> Result<Option<&'a Device>, KernelError> {
        let addresses = self.addresses().await?;
        let Some(found) = addresses.iter().find(|it| it.address == address) else {
            return Ok(None);
        };
        Ok(devices.0.iter().find(|it| it.index == found.device))
    }

    async fn addresses(&self) -> Result<Vec<Address>, KernelError> {
        self.socket.list().await.context("list addresses")
    }

    /// Enables hairpin mode: a container that connects to itself through its service's virtual IP
    /// needs its packets back on the same bridge port. This is only needed with `br_netfilter`.
    pub(crate) async fn enable_hairpin(&self, devices: &Devices) -> Result<(), KernelError> {
        for port in devices.ports_without_hairpin() {
            self.socket
                .enable_hairpin(port)
                .await
                .context("enable hairpin mode")?;
        }
        Ok(())
    }

    pub(crate) async fn change_tunnel(
        &mut self,
        tunnel: Tunnel,
        change: TunnelChange,
    ) -> Result<(), KernelError> {
        let old = Device {
            name: tunnel.device().to_owned(),
            ..Device::default()
        };
        self.socket
            .remove(&old)
            .await
            .context("remove the tunnel device")?;
        self.tunnels.remove(&tunnel);

        match change {
            TunnelChange::Create(settings) => self.create_tunnel(tunnel, settings).await,
            TunnelChange::Remove => Ok(()),
        }
    }

    async fn create_tunnel(
        &mut self,
        tunnel: Tunnel,
        settings: TunnelDevice,
    ) -> Result<(), KernelError> {
        let TunnelDevice {
            local,
            inner,
            mac,
            mtu,
        } = settings;
        let port = tunnel.port();
        let device = Device {
            name: tunnel.device().to_owned(),
            kind: "vxlan".to_owned(),
            is_up: true,
            mac: Some(mac.0),
            mtu: Some(mtu),
            vxlan: Some(Vxlan {
                id: port.into(),
                local,
                port,
            }),
            ..Device::default()
        };
        self.socket
            .put(&device)
            .await
            .map_err(KernelError::NoTunnel)?;

        let devices = self.devices().await?;
        let Some(index) = devices.named(tunnel.device()).map(|it| it.index) else {
            return Ok(());
        };
        let address = Address {
            device: index,
            address: inner,
            prefix_bits: 32,
        };
        self.socket
            .put(&address)
            .await
            .context("set the tunnel's address")?;

        // If the device below the tunnel already merges packets (GRO), the tunnel need not try it
        // again, which costs time for every small packet. USB and Wi-Fi devices mostly do not
        // merge.
        let below = self.device_with(local.into(), &devices).await?;
        if tunnel == Tunnel::Plain
            && below.is_some_and(|it| has_gro(&Path::new("/sys/class/net").join(&it.name)))
            && let Err(error) = netlink::generic::disable_gro(index).await
        {
            // The tunnel is only slightly slower then.
            tracing::debug!(%error, "cannot disable GRO on the tunnel");
        }
        Ok(())
    }

    pub(crate) async fn put(&self, entry: RouteEntry) -> Result<(), KernelError> {
        if let RouteEntry::Neighbor {
            inner,
            mac,
            address,
        } = entry
        {
            let (arp_entry, fdb_entry) = neighbor(self.device_to(inner), inner, mac, address);
            self.socket
                .put(&arp_entry)
                .await
                .context("add a neighbor entry")?;
            self.socket
                .put(&fdb_entry)
                .await
                .context("add an FDB entry")?;
        }
        if let RouteEntry::ReturnPath { number, .. } = entry {
            self.socket
                .put(&return_rule(number))
                .await
                .context("add a routing rule")?;
        }
        if entry == RouteEntry::SkipReturnPaths {
            for rule in skipping_rules() {
                self.socket.put(&rule).await.context("add a routing rule")?;
            }
        }
        match self.route(entry) {
            Some(route) => self.socket.put(&route).await.context("add a route"),
            None => Ok(()),
        }
    }

    /// Removes an entry. It is not an error if the kernel has removed it together with its device.
    pub(crate) async fn remove(&self, entry: RouteEntry) -> Result<(), KernelError> {
        if let RouteEntry::ReturnPath { number, .. } = entry {
            self.socket
                .remove(&return_rule(number))
                .await
                .context("remove a routing rule")?;
        }
        if entry == RouteEntry::SkipReturnPaths {
            for rule in skipping_rules() {
                self.socket
                    .remove(&rule)
                    .await
                    .context("remove a routing rule")?;
            }
        }
        if let RouteEntry::Neighbor {
            inner,
            mac,
            address,
        } = entry
            && let Some(device) = self.tunnels.get(&Tunnel::to(inner)).copied()
        {
            let (arp_entry, fdb_entry) = neighbor(device, inner, mac, address);
            self.socket
                .remove(&arp_entry)
                .await
                .context("remove a neighbor entry")?;
            self.socket
                .remove(&fdb_entry)
                .await
                .context("remove an FDB entry")?;
        }
        match self.route(entry) {
            Some(route) => self.socket.remove(&route).await.context("remove a route"),
            None => Ok(()),
        }
    }

    fn device_to(&self, inner: Ipv4Addr) -> u32 {
        self.tunnels
            .get(&Tunnel::to(inner))
            .copied()
            .unwrap_or_default()
    }

    fn route(&self, entry: RouteEntry) -> Option<Route> {
        let to = |subnet: Subnet| match subnet.first() {
            IpAddr::V4(first) => Some(route(first, subnet.prefix_bits())),
            IpAddr::V6(_) => None,
        };
        let through = |route: Route, node| Route {
            gateway: Some(node),
            device: Some(self.device_to(node)),
            ..route
        };

        Some(match entry {
            RouteEntry::Neighbor { .. } | RouteEntry::SkipReturnPaths => return None,
            RouteEntry::Node { inner } => Route {
                device: Some(self.device_to(inner)),
                ..route(inner, 32)
            },
            RouteEntry::Block {
                subnet,
                through: node,
            } => through(to(subnet)?, node),
            RouteEntry::LocalSubnet { subnet, device } => Route {
                device: Some(device),
                ..to(subnet)?
            },
            RouteEntry::Unreachable { subnet } => Route {
                kind: RTN_UNREACHABLE,
                metric: Some(UNREACHABLE_METRIC),
                ..to(subnet)?
            },
            RouteEntry::VirtualIps { subnet, device } => Route {
                kind: RTN_LOCAL,
                device: Some(device),
                table: TABLE_LOCAL,
                ..to(subnet)?
            },
            RouteEntry::ProxyAddress(address) => Route {
                kind: RTN_LOCAL,
                device: Some(LOOPBACK_DEVICE),
                table: TABLE_LOCAL,
                ..route(address, 32)
            },
            RouteEntry::ReturnPath {
                number,
                through: node,
            } => {
                let default = Route {
                    table: return_table(number),
                    ..route(Ipv4Addr::UNSPECIFIED, 0)
                };
                through(default, node)
            }
        })
    }

    /// Reads skep's tunnels, routes, rules and neighbor entries, also those of an earlier agent.
    pub(crate) async fn read(
        &self,
        devices: &Devices,
    ) -> Result<(BTreeMap<Tunnel, TunnelDevice>, BTreeSet<RouteEntry>), KernelError> {
        let routes: Vec<Route> = self.socket.list().await.context("list routes")?;
        let rules: Vec<Rule> = self.socket.list().await.context("list routing rules")?;

        let return_tables: BTreeSet<u32> = rules
            .iter()
            .filter(|rule| rule.protocol == PROTOCOL)
            .map(|rule| rule.table)
            .collect();
        let mut entries: BTreeSet<RouteEntry> = routes
            .iter()
            .filter(|route| route.protocol == PROTOCOL)
            .filter_map(|route| read_route(route, &return_tables, &self.tunnels))
            .collect();
        entries.extend(self.neighbors().await?);

        if rules
            .iter()
            .any(|it| it.protocol == PROTOCOL && it.priority == RULE_PRIORITY - 1)
        {
            entries.insert(RouteEntry::SkipReturnPaths);
        }

        let addresses = self.addresses().await?;
        let mut tunnels = BTreeMap::new();
        for tunnel in Tunnel::ALL {
            if let Some(device) = devices.named(tunnel.device())
                && let Some(inner) = addresses.iter().find(|it| it.device == device.index)
                && let Some(settings) = read_tunnel(tunnel, device, inner.address)
            {
                tunnels.insert(tunnel, settings);
            }
        }

        Ok((tunnels, entries))
    }

    async fn neighbors(&self) -> Result<Vec<RouteEntry>, KernelError> {
        let mut arp_entries: Vec<ArpEntry> =
            self.socket.list().await.context("list neighbor entries")?;
        arp_entries.retain(|it| self.tunnels.values().any(|tunnel| *tunnel == it.device));

        let fdb_entries: Vec<FdbEntry> = self.socket.list().await.context("list FDB entries")?;
        let addresses: BTreeMap<_, _> = fdb_entries
            .iter()
            .map(|it| ((it.device, it.mac), it.address))
            .collect();

        let entries = arp_entries.iter().filter_map(|it| {
            let address = *addresses.get(&(it.device, it.mac))?;
            Some(RouteEntry::Neighbor {
                inner: it.address,
                mac: MacAddress(it.mac),
                address,
            })
        });
        Ok(entries.collect())
    }
}

fn neighbor(
    device: u32,
    inner: Ipv4Addr,
    mac: MacAddress,
    address: Ipv4Addr,
) -> (ArpEntry, FdbEntry) {
    let arp_entry = ArpEntry {
        device,
        address: inner,
        mac: mac.0,
    };
    let fdb_entry = FdbEntry {
        device,
        address,
        mac: mac.0,
    };
    (arp_entry, fdb_entry)
}

fn route(to: Ipv4Addr, prefix_bits: u8) -> Route {
    Route {
        to,
        prefix_bits,
        kind: RTN_UNICAST,
        device: None,
        gateway: None,
        metric: None,
        table: TABLE_MAIN,
        protocol: PROTOCOL,
    }
}

fn return_table(number: u16) -> u32 {
    TABLE_RETURN + u32::from(number)
}

fn return_rule(number: u16) -> Rule {
    Rule {
        mark: INGRESS_NODE_MARK | u32::from(number),
        table: return_table(number),
        priority: RULE_PRIORITY,
        protocol: PROTOCOL,
    }
}

fn skipping_rules() -> [JumpRule; 2] {
    let landing = JumpRule {
        priority: RULE_PRIORITY + 1,
        protocol: PROTOCOL,
        jump: None,
    };
    let jump = Jump {
        mark: INGRESS_NODE_MARK,
        mask: INGRESS_NODE_MASK,
        to_priority: landing.priority,
    };
    let take_off = JumpRule {
        priority: RULE_PRIORITY - 1,
        protocol: PROTOCOL,
        jump: Some(jump),
    };
    [landing, take_off]
}

fn read_route(
    route: &Route,
    return_tables: &BTreeSet<u32>,
    tunnels: &BTreeMap<Tunnel, u32>,
) -> Option<RouteEntry> {
    let subnet = Subnet::new(route.to.into(), route.prefix_bits)?;
    if route.kind == RTN_UNREACHABLE {
        return Some(RouteEntry::Unreachable { subnet });
    }

    let device = route.device?;
    if route.table == TABLE_LOCAL && device == LOOPBACK_DEVICE {
        return Some(RouteEntry::ProxyAddress(route.to));
    }
    if route.table == TABLE_LOCAL {
        return Some(RouteEntry::VirtualIps { subnet, device });
    }
    if return_tables.contains(&route.table) {
        let number = u16::try_from(route.table.checked_sub(TABLE_RETURN)?).ok()?;
        return Some(RouteEntry::ReturnPath {
            number,
            through: route.gateway?,
        });
    }
    if let Some(through) = route.gateway {
        return Some(RouteEntry::Block { subnet, through });
    }

    let is_in_tunnel = tunnels.values().any(|it| *it == device);
    if is_in_tunnel {
        return Some(RouteEntry::Node { inner: route.to });
    }
    Some(RouteEntry::LocalSubnet { subnet, device })
}

/// Reads the settings of a tunnel. Returns `None` if the device has other settings than skep's.
fn read_tunnel(tunnel: Tunnel, device: &Device, inner: Ipv4Addr) -> Option<TunnelDevice> {
    let Vxlan { id, local, port } = device.vxlan?;
    let is_ours = device.is_up && port == tunnel.port() && id == u32::from(port);
    if !is_ours {
        return None;
    }

    Some(TunnelDevice {
        local,
        inner,
        mac: MacAddress(device.mac?),
        mtu: device.mtu?,
    })
}
