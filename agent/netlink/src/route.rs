//! Network devices, IPv4 addresses, routes, routing rules and neighbors (`linux/rtnetlink.h`).

use crate::message::{
    Attributes, CREATE, EXCLUSIVE, REPLACE, array, find, ipv4, number, number_at, text,
};
use crate::socket::{Result, Socket};
use nix::errno::Errno;
use nix::libc::{
    IFA_ADDRESS, IFA_CACHEINFO, IFA_LABEL, IFA_LOCAL, IFLA_ADDRESS, IFLA_IFNAME, IFLA_INFO_DATA,
    IFLA_INFO_KIND, IFLA_INFO_SLAVE_DATA, IFLA_LINK, IFLA_LINKINFO, IFLA_MASTER, IFLA_MTU,
    IFLA_PROTINFO, NDA_DST, NDA_LLADDR, NETLINK_ROUTE, NTF_SELF, NUD_PERMANENT, RT_SCOPE_HOST,
    RT_SCOPE_LINK, RT_SCOPE_UNIVERSE, RTA_DST, RTA_GATEWAY, RTA_OIF, RTA_PRIORITY, RTA_TABLE,
    RTM_GETROUTE, RTM_NEWADDR, RTM_NEWLINK, RTM_NEWNEIGH, RTM_NEWROUTE, RTM_NEWRULE, RTM_SETLINK,
    RTN_LOCAL, RTN_UNICAST,
};
use std::net::{IpAddr, Ipv4Addr};

const AF_INET: u8 = 2;
const AF_BRIDGE: u8 = 7;
const AF_INET6: u8 = 10;
/// The entry or its device does not exist.
const MISSING: [Errno; 3] = [Errno::ENOENT, Errno::ESRCH, Errno::ENODEV];

/// An entry in one of the kernel's tables.
pub trait Entry: Sized {
    /// Type of the message that adds an entry. The next two remove and list entries.
    const ADD: u16;
    /// Flags that replace an existing entry, or keep it if it cannot be replaced.
    const FLAGS: u16 = CREATE | REPLACE;
    const FAMILY: u8 = AF_INET;
    const HEADER_BYTES: usize = 12;

    fn write(&self) -> Attributes;
    fn read(header: &[u8], attributes: &[u8]) -> Option<Self>;
}

/// A netlink socket for devices, addresses, routes, routing rules and neighbors.
#[derive(Debug)]
pub struct RouteSocket(Socket);

impl RouteSocket {
    pub fn open() -> Result<RouteSocket> {
        Socket::open(NETLINK_ROUTE).map(RouteSocket)
    }

    pub async fn list<T: Entry>(&self) -> Result<Vec<T>> {
        let mut header = vec![0; T::HEADER_BYTES];
        header[0] = T::FAMILY;
        let replies = self.0.dump(T::ADD + 2, Attributes(header)).await?;

        let entries = replies
            .iter()
            .filter_map(|it| it.split_at_checked(T::HEADER_BYTES));
        Ok(entries
            .filter_map(|(header, attributes)| T::read(header, attributes))
            .collect())
    }

    /// Lists the routes of IPv4 and IPv6 in all tables.
    pub async fn list_destinations(&self) -> Result<Vec<Destination>> {
        let all_families = Attributes(vec![0; Route::HEADER_BYTES]);
        let replies = self.0.dump(RTM_GETROUTE, all_families).await?;

        let destinations = replies.iter().filter_map(|it| Destination::read(it));
        Ok(destinations.collect())
    }

    /// Adds or replaces the entry.
    pub async fn put<T: Entry>(&self, entry: &T) -> Result<()> {
        let ignored: &[Errno] = if T::FLAGS & EXCLUSIVE == 0 {
            &[]
        } else {
            &[Errno::EEXIST]
        };
        self.0
            .change(T::ADD, T::FLAGS, entry.write(), ignored)
            .await
    }

    /// Removes the entry. It is not an error if the entry or its device does not exist.
    pub async fn remove<T: Entry>(&self, entry: &T) -> Result<()> {
        self.0.change(T::ADD + 1, 0, entry.write(), &MISSING).await
    }

    pub async fn put_expiring(&self, address: &ExpiringAddress) -> Result<()> {
        self.0
            .change(RTM_NEWADDR, CREATE | REPLACE, address.write(), &[])
            .await
    }

    pub async fn create_macvlan(&self, device: &Macvlan) -> Result<()> {
        self.0
            .change(RTM_NEWLINK, CREATE | EXCLUSIVE, device.write(), &[])
            .await
    }

    /// Lets a bridge port send packets back to where they came from. Does nothing if the port does
    /// not exist.
    pub async fn enable_hairpin(&self, port: u32) -> Result<()> {
        let header = [[AF_BRIDGE, 0, 0, 0], port.to_ne_bytes(), [0; 4], [0; 4]];
        let hairpin = |it: Attributes| it.put(IFLA_BRPORT_MODE, [1]);
        let content = Attributes::after(&header).nest(IFLA_PROTINFO, hairpin);
        self.0.change(RTM_SETLINK, 0, content, &MISSING).await
    }
}

const IFF_UP: u32 = 1;
const IFF_MULTICAST: u32 = 0x1000;
const IFLA_BRPORT_MODE: u16 = 4;
const IFLA_VXLAN_ID: u16 = 1;
const IFLA_VXLAN_LOCAL: u16 = 4;
const IFLA_VXLAN_LEARNING: u16 = 7;
const IFLA_VXLAN_PORT: u16 = 15;

/// A network device. When it is put, `None` and empty fields keep their values.
#[derive(Debug, Clone, Default)]
pub struct Device {
    pub index: u32,
    pub name: String,
    /// The type of a virtual device, such as `bridge`. It is empty for hardware.
    pub kind: String,
    pub is_up: bool,
    pub mac: Option<[u8; 6]>,
    pub mtu: Option<u32>,
    pub vxlan: Option<Vxlan>,
    /// The bridge that the device is a port of.
    pub master: Option<u32>,
    pub has_hairpin: bool,
}

/// VXLAN settings. The device does not learn addresses from packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vxlan {
    pub id: u32,
    pub local: Ipv4Addr,
    pub port: u16,
}

impl Vxlan {
    fn write(attributes: Attributes, vxlan: Vxlan) -> Attributes {
        attributes
            .put(IFLA_VXLAN_ID, vxlan.id.to_ne_bytes())
            .put(IFLA_VXLAN_LOCAL, vxlan.local.octets())
            .put(IFLA_VXLAN_LEARNING, [0])
            .put(IFLA_VXLAN_PORT, vxlan.port.to_be_bytes())
    }

    fn read(attributes: &[u8]) -> Option<Vxlan> {
        Some(Vxlan {
            id: number(attributes, IFLA_VXLAN_ID)?,
            local: ipv4(attributes, IFLA_VXLAN_LOCAL).unwrap_or(Ipv4Addr::UNSPECIFIED),
            port: array(attributes, IFLA_VXLAN_PORT).map(u16::from_be_bytes)?,
        })
    }
}

/// Begins a message about a device. Flags that are neither `set` nor `cleared` keep their values.
fn device_header(index: u32, set: u32, cleared: u32) -> Attributes {
    Attributes::after(&[0, index, set, set | cleared].map(u32::to_ne_bytes))
}

impl Entry for Device {
    const ADD: u16 = RTM_NEWLINK;
    const FLAGS: u16 = CREATE;
    const FAMILY: u8 = 0;
    const HEADER_BYTES: usize = 16;

    fn write(&self) -> Attributes {
        let flags = if self.is_up { IFF_UP } else { 0 };
        let content = device_header(self.index, flags, 0)
            .put(IFLA_IFNAME, &self.name)
            .put_some(IFLA_ADDRESS, self.mac)
            .put_some(IFLA_MTU, self.mtu.map(u32::to_ne_bytes));
        if self.kind.is_empty() {
            return content;
        }

        content.nest(IFLA_LINKINFO, |it| {
            it.put(IFLA_INFO_KIND, &self.kind)
                .list(IFLA_INFO_DATA, self.vxlan, Vxlan::write)
        })
    }

    fn read(header: &[u8], attributes: &[u8]) -> Option<Device> {
        let info = find(attributes, IFLA_LINKINFO).unwrap_or_default();
        let kind = text(info, IFLA_INFO_KIND).unwrap_or_default();
        let port = find(info, IFLA_INFO_SLAVE_DATA).unwrap_or_default();
        let vxlan = if kind == "vxlan" {
            find(info, IFLA_INFO_DATA).and_then(Vxlan::read)
        } else {
            None
        };

        Some(Device {
            index: number_at(header, 4),
            name: text(attributes, IFLA_IFNAME)?,
            kind,
            is_up: number_at(header, 8) & IFF_UP != 0,
            mac: array(attributes, IFLA_ADDRESS),
            mtu: number(attributes, IFLA_MTU),
            vxlan,
            master: number(attributes, IFLA_MASTER),
            has_hairpin: array(port, IFLA_BRPORT_MODE) == Some([1]),
        })
    }
}

/// An address of a device.
#[derive(Debug, Clone, Copy)]
pub struct Address {
    pub device: u32,
    pub address: Ipv4Addr,
    pub prefix_bits: u8,
}

impl Entry for Address {
    const ADD: u16 = RTM_NEWADDR;
    const HEADER_BYTES: usize = 8;

    fn write(&self) -> Attributes {
        Attributes::after(&[[AF_INET, self.prefix_bits, 0, 0], self.device.to_ne_bytes()])
            .put(IFA_ADDRESS, self.address.octets())
            .put(IFA_LOCAL, self.address.octets())
    }

    fn read(header: &[u8], attributes: &[u8]) -> Option<Address> {
        Some(Address {
            device: number_at(header, 4),
            address: ipv4(attributes, IFA_LOCAL)?,
            prefix_bits: header[1],
        })
    }
}

/// An address with a name, which the kernel removes unless it is put again in time.
#[derive(Debug, Clone)]
pub struct ExpiringAddress {
    pub address: Address,
    pub label: String,
    pub lifetime_seconds: u32,
}

impl ExpiringAddress {
    fn write(&self) -> Attributes {
        let lifetime = self.lifetime_seconds.to_ne_bytes();
        // The preferred and the valid lifetime, and two times that only the kernel sets.
        // Without a preferred lifetime, Avahi announces only the other addresses of the device.
        let times = [[0; 4], lifetime, [0; 4], [0; 4]].concat();
        self.address
            .write()
            .put(IFA_LABEL, &self.label)
            .put(IFA_CACHEINFO, times)
    }
}

/// A second Ethernet device on the cable of its parent, with a MAC address of its own.
#[derive(Debug, Clone)]
pub struct Macvlan {
    pub name: String,
    pub parent: u32,
    pub mac: [u8; 6],
}

impl Macvlan {
    fn write(&self) -> Attributes {
        const IFLA_MACVLAN_MODE: u16 = 1;
        const MODE_BRIDGE: u32 = 4;

        // Avahi would announce the address of a multicast device as one of this machine's.
        device_header(0, IFF_UP, IFF_MULTICAST)
            .put(IFLA_IFNAME, &self.name)
            .put(IFLA_ADDRESS, self.mac)
            .put(IFLA_LINK, self.parent.to_ne_bytes())
            .nest(IFLA_LINKINFO, |it| {
                let mode = |it: Attributes| it.put(IFLA_MACVLAN_MODE, MODE_BRIDGE.to_ne_bytes());
                it.put(IFLA_INFO_KIND, "macvlan").nest(IFLA_INFO_DATA, mode)
            })
    }
}

/// An IPv4 route in one of the kernel's routing tables.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    pub to: Ipv4Addr,
    pub prefix_bits: u8,
    /// The type of the route, such as `RTN_UNICAST`.
    pub kind: u8,
    pub device: Option<u32>,
    /// The gateway counts as reachable on the device, even without a route to it.
    pub gateway: Option<Ipv4Addr>,
    pub metric: Option<u32>,
    pub table: u32,
    /// The program that has added the route.
    pub protocol: u8,
}

impl Entry for Route {
    const ADD: u16 = RTM_NEWROUTE;

    fn write(&self) -> Attributes {
        const ONLINK: u32 = 4;
        let scope = match (self.kind, self.gateway) {
            (RTN_LOCAL, _) => RT_SCOPE_HOST,
            (RTN_UNICAST, None) => RT_SCOPE_LINK,
            _ => RT_SCOPE_UNIVERSE,
        };
        let flags = if self.gateway.is_some() { ONLINK } else { 0 };
        let kind = [0, self.protocol, scope, self.kind];
        Attributes::after(&[[AF_INET, self.prefix_bits, 0, 0], kind, flags.to_ne_bytes()])
            .put(RTA_DST, self.to.octets())
            .put(RTA_TABLE, self.table.to_ne_bytes())
            .put_some(RTA_OIF, self.device.map(u32::to_ne_bytes))
            .put_some(RTA_GATEWAY, self.gateway.map(|it| it.octets()))
            .put_some(RTA_PRIORITY, self.metric.map(u32::to_ne_bytes))
    }

    fn read(header: &[u8], attributes: &[u8]) -> Option<Route> {
        Some(Route {
            to: ipv4(attributes, RTA_DST).unwrap_or(Ipv4Addr::UNSPECIFIED),
            prefix_bits: header[1],
            kind: header[7],
            device: number(attributes, RTA_OIF),
            gateway: ipv4(attributes, RTA_GATEWAY),
            metric: number(attributes, RTA_PRIORITY),
            table: number(attributes, RTA_TABLE)?,
            protocol: header[5],
        })
    }
}

/// Where a route of IPv4 or IPv6 leads. Unlike a [`Route`], it can only be read.
#[derive(Debug, Clone, Copy)]
pub struct Destination {
    pub to: IpAddr,
    pub prefix_bits: u8,
    /// The type of the route, such as `RTN_UNICAST`.
    pub kind: u8,
    pub device: u32,
    pub has_gateway: bool,
    pub metric: u32,
    pub table: u32,
}

impl Destination {
    fn read(reply: &[u8]) -> Option<Destination> {
        let (header, attributes) = reply.split_at_checked(Route::HEADER_BYTES)?;

        // A default route has no address.
        let to = match header[0] {
            AF_INET => IpAddr::from(array::<4>(attributes, RTA_DST).unwrap_or_default()),
            AF_INET6 => IpAddr::from(array::<16>(attributes, RTA_DST).unwrap_or_default()),
            _ => return None,
        };

        Some(Destination {
            to,
            prefix_bits: header[1],
            kind: header[7],
            device: number(attributes, RTA_OIF)?,
            has_gateway: find(attributes, RTA_GATEWAY).is_some(),
            metric: number(attributes, RTA_PRIORITY).unwrap_or(0),
            table: number(attributes, RTA_TABLE)?,
        })
    }
}

/// Packets with this mark use this routing table.
#[derive(Debug, Clone, Copy)]
pub struct Rule {
    pub mark: u32,
    pub table: u32,
    pub priority: u32,
    /// The program that has added the rule.
    pub protocol: u8,
}

const FRA_GOTO: u16 = 4;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_TABLE: u16 = 15;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;

impl Entry for Rule {
    const ADD: u16 = RTM_NEWRULE;
    const FLAGS: u16 = CREATE | EXCLUSIVE;

    fn write(&self) -> Attributes {
        const USE_TABLE: u8 = 1;
        Attributes::after(&[[AF_INET, 0, 0, 0], [0, 0, 0, USE_TABLE], [0; 4]])
            .put(FRA_PRIORITY, self.priority.to_ne_bytes())
            .put(FRA_FWMARK, self.mark.to_ne_bytes())
            .put(FRA_TABLE, self.table.to_ne_bytes())
            .put(FRA_PROTOCOL, [self.protocol])
    }

    fn read(_: &[u8], attributes: &[u8]) -> Option<Rule> {
        Some(Rule {
            mark: number(attributes, FRA_FWMARK)?,
            table: number(attributes, FRA_TABLE)?,
            priority: number(attributes, FRA_PRIORITY)?,
            protocol: array::<1>(attributes, FRA_PROTOCOL)?[0],
        })
    }
}

/// One of two rules with which most packets jump over a long list of [`Rule`]s.
#[derive(Debug, Clone, Copy)]
pub struct JumpRule {
    pub priority: u32,
    pub protocol: u8,
    /// `None` is the rule on which they land. It does nothing.
    pub jump: Option<Jump>,
}

/// Packets whose mark differs in the bits of the mask go on at the rule with this priority.
#[derive(Debug, Clone, Copy)]
pub struct Jump {
    pub mark: u32,
    pub mask: u32,
    pub to_priority: u32,
}

impl Entry for JumpRule {
    const ADD: u16 = RTM_NEWRULE;
    const FLAGS: u16 = CREATE | EXCLUSIVE;

    fn write(&self) -> Attributes {
        const GOTO: u8 = 2;
        const NOTHING: u8 = 3;
        const INVERT: u32 = 2;

        let rule = |action, flags: u32| {
            Attributes::after(&[[AF_INET, 0, 0, 0], [0, 0, 0, action], flags.to_ne_bytes()])
                .put(FRA_PRIORITY, self.priority.to_ne_bytes())
                .put(FRA_PROTOCOL, [self.protocol])
        };
        match self.jump {
            None => rule(NOTHING, 0),
            Some(jump) => rule(GOTO, INVERT)
                .put(FRA_FWMARK, jump.mark.to_ne_bytes())
                .put(FRA_FWMASK, jump.mask.to_ne_bytes())
                .put(FRA_GOTO, jump.to_priority.to_ne_bytes()),
        }
    }

    fn read(_: &[u8], attributes: &[u8]) -> Option<JumpRule> {
        let jump = || {
            Some(Jump {
                mark: number(attributes, FRA_FWMARK)?,
                mask: number(attributes, FRA_FWMASK)?,
                to_priority: number(attributes, FRA_GOTO)?,
            })
        };
        Some(JumpRule {
            priority: number(attributes, FRA_PRIORITY)?,
            protocol: array::<1>(attributes, FRA_PROTOCOL)?[0],
            jump: jump(),
        })
    }
}

/// A permanent entry that assigns a MAC address to an IP address, or the other way round.
#[derive(Debug, Clone, Copy)]
pub struct Neighbor<const FAMILY: u8> {
    pub device: u32,
    pub address: Ipv4Addr,
    pub mac: [u8; 6],
}

/// Assigns a MAC address to an IP address in the same network.
pub type ArpEntry = Neighbor<AF_INET>;
/// The VXLAN device sends frames for this MAC address to this host.
pub type FdbEntry = Neighbor<AF_BRIDGE>;

impl<const FAMILY: u8> Entry for Neighbor<FAMILY> {
    const ADD: u16 = RTM_NEWNEIGH;
    const FAMILY: u8 = FAMILY;

    fn write(&self) -> Attributes {
        let [low, high] = NUD_PERMANENT.to_ne_bytes();
        // An FDB entry belongs to the device, not to its bridge.
        let flags = if FAMILY == AF_BRIDGE { NTF_SELF } else { 0 };
        let state = [low, high, flags, 0];
        Attributes::after(&[[FAMILY, 0, 0, 0], self.device.to_ne_bytes(), state])
            .put(NDA_DST, self.address.octets())
            .put(NDA_LLADDR, self.mac)
    }

    fn read(header: &[u8], attributes: &[u8]) -> Option<Self> {
        let is_permanent = u16::from_ne_bytes([header[8], header[9]]) & NUD_PERMANENT != 0;
        if !is_permanent {
            return None;
        }

        Some(Neighbor {
            device: number_at(header, 4),
            address: ipv4(attributes, NDA_DST)?,
            mac: array(attributes, NDA_LLADDR)?,
        })
    }
}
