//! Puts floating addresses on this machine, and sends and receives the ARP of their election.
//!
//! On Ethernet, an address gets a macvlan device, so that its MAC address moves too: many home
//! routers forward ports to a MAC address. Wi-Fi carries only one, so there it is a second address
//! of the node's own device. The device or the address has a name such as `ipskepc0a80132`.

use crate::error::{Context as _, KernelError};
use crate::sysctls::Sysctls;
use agent_core::floating::LIFETIME;
use agent_core::floating::arp::{ETHER_TYPE, FRAME_BYTES, Mac};
use common::network::floating::FloatingAddress;
use common::network::{FLOATING_PREFIX, is_virtual_interface};
use netlink::route::{Address, Device, ExpiringAddress, Macvlan, RouteSocket};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use nix::sys::socket::{LinkAddr, bind};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use tokio::net::UdpSocket;

/// The device of this machine in the network of a floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    name: String,
    link: LinkAddr,
    pub mac: Mac,
    is_wireless: bool,
}

/// tokio has no type for packet sockets, but they work like those of UDP.
#[derive(Debug)]
pub struct ArpSocket(UdpSocket);

/// The floating addresses of this machine. They stay when the agent stops, until they expire.
#[derive(Debug)]
pub struct Addresses {
    /// The file with the kernel settings from before the first address.
    original_settings: PathBuf,
}

impl Uplink {
    /// Finds a device with a link, and prefers one with a cable.
    pub fn find(address: Ipv4Addr) -> Option<Uplink> {
        let all = interfaces();

        let usable = all.iter().filter(|it| {
            it.flags
                .contains(InterfaceFlags::IFF_RUNNING | InterfaceFlags::IFF_BROADCAST)
                && is_in_network(it, address)
        });

        let uplink = |found: &InterfaceAddress| {
            let name = found.interface_name.clone();
            let mut entries = all.iter().filter(|it| it.interface_name == name);
            let link = entries.find_map(|it| it.address?.as_link_addr().copied())?;

            let is_wireless = Path::new("/sys/class/net")
                .join(&name)
                .join("phy80211")
                .exists();
            Some(Uplink {
                name,
                link,
                mac: link.addr()?,
                is_wireless,
            })
        };
        usable.filter_map(uplink).min_by_key(|it| it.is_wireless)
    }

    fn index(&self) -> u32 {
        self.link.ifindex() as u32
    }
}

impl ArpSocket {
    pub fn open(uplink: &Uplink) -> io::Result<ArpSocket> {
        let protocol = Protocol::from(i32::from(ETHER_TYPE.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;

        bind(socket.as_raw_fd(), &uplink.link)?;
        Ok(ArpSocket(UdpSocket::from_std(socket.into())?))
    }

    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        SockRef::from(&self.0).send(frame).map(drop)
    }

    /// The rest of a longer frame is dropped.
    pub async fn receive(&self) -> io::Result<[u8; FRAME_BYTES]> {
        let mut frame = [0; FRAME_BYTES];
        self.0.recv(&mut frame).await?;
        Ok(frame)
    }
}

impl Addresses {
    pub fn new(original_settings: PathBuf) -> Addresses {
        Addresses { original_settings }
    }

    pub fn is_held(&self, address: Ipv4Addr) -> bool {
        let name = name(address);
        interfaces()
            .iter()
            .any(|it| it.interface_name == name && ipv4_of(it) == Some(address))
    }

    /// Adds or renews the address. Returns the MAC address at which clients reach it.
    pub async fn hold(
        &self,
        floating: FloatingAddress,
        uplink: &Uplink,
    ) -> Result<Mac, KernelError> {
        let socket = RouteSocket::open().context("open a netlink socket")?;
        let label = name(floating.address);

        let own_device = if floating.uses_node_mac || uplink.is_wireless {
            None
        } else {
            self.own_device(&socket, floating, uplink).await?
        };
        let address = ExpiringAddress {
            address: Address {
                device: own_device.unwrap_or(uplink.index()),
                address: floating.address,
                prefix_bits: 32,
            },
            label,
            lifetime_seconds: LIFETIME.as_secs() as u32,
        };
        socket
            .put_expiring(&address)
            .await
            .context("add a floating address")?;

        Ok(own_device.map_or(uplink.mac, |_| floating.own_mac()))
    }

    pub async fn remove(&self, address: Ipv4Addr) -> Result<(), KernelError> {
        let socket = RouteSocket::open().context("open a netlink socket")?;

        if self.is_held(address) {
            let all: Vec<Address> = socket.list().await.context("list addresses")?;
            for found in all
                .iter()
                .filter(|it| it.address == address && it.prefix_bits == 32)
            {
                socket
                    .remove(found)
                    .await
                    .context("remove a floating address")?;
            }
        }

        let device = Device {
            name: name(address),
            ..Device::default()
        };
        socket.remove(&device).await.context("remove a device")
    }

    /// Removes all other addresses. Without any, it restores the kernel's settings too.
    pub async fn retain(&self, wanted: &[Ipv4Addr]) -> Result<(), KernelError> {
        let names = interfaces().into_iter().map(|it| it.interface_name);
        let found: BTreeSet<Ipv4Addr> = names.filter_map(|it| address_of(&it)).collect();

        for address in found.into_iter().filter(|it| !wanted.contains(it)) {
            self.remove(address).await?;
        }
        if wanted.is_empty() && self.original_settings.exists() {
            Sysctls::open(&self.original_settings)?.clear()?;
        }
        Ok(())
    }

    /// Returns the index of the address's macvlan, or `None` if the kernel cannot make one.
    async fn own_device(
        &self,
        socket: &RouteSocket,
        floating: FloatingAddress,
        uplink: &Uplink,
    ) -> Result<Option<u32>, KernelError> {
        let name = name(floating.address);
        if if_nametoindex(name.as_str()).is_err() {
            // The previous attempt has failed.
            if self.is_held(floating.address) {
                return Ok(None);
            }

            let device = Macvlan {
                name: name.clone(),
                parent: uplink.index(),
                mac: floating.own_mac(),
            };
            if let Err(error) = socket.create_macvlan(&device).await {
                tracing::warn!(%error, "cannot create a macvlan, so the address has this node's MAC");
                return Ok(None);
            }
        }

        // udev applies the machine's defaults to a new device, maybe after this. So it is repeated.
        let mut settings = strict_arp(floating.address);
        settings.extend([
            (format!("net/ipv4/conf/{name}/arp_ignore"), "1".to_owned()),
            // Replies leave through the parent.
            (format!("net/ipv4/conf/{name}/rp_filter"), "2".to_owned()),
            (format!("net/ipv6/conf/{name}/disable_ipv6"), "1".to_owned()),
        ]);
        Sysctls::open(&self.original_settings)?.set(&settings)?;

        Ok(if_nametoindex(name.as_str()).ok())
    }
}

/// Returns the settings with which each device in the network speaks only for its own addresses.
fn strict_arp(address: Ipv4Addr) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();

    for device in interfaces().iter().filter(|it| is_in_network(it, address)) {
        let folder = format!("net/ipv4/conf/{}", device.interface_name);
        settings.insert(format!("{folder}/arp_announce"), "2".to_owned());

        // All other values are stricter.
        let key = format!("{folder}/arp_ignore");
        if Sysctls::read(&key).is_some_and(|it| it == "0") {
            settings.insert(key, "1".to_owned());
        }
    }
    settings
}

fn is_in_network(interface: &InterfaceAddress, address: Ipv4Addr) -> bool {
    let mask = interface
        .netmask
        .and_then(|it| Some(it.as_sockaddr_in()?.ip()));
    let has_network = mask
        .zip(ipv4_of(interface))
        .is_some_and(|(mask, own)| own & mask == address & mask);
    has_network && !is_virtual_interface(&interface.interface_name)
}

fn name(address: Ipv4Addr) -> String {
    format!("{FLOATING_PREFIX}{:08x}", address.to_bits())
}

fn address_of(name: &str) -> Option<Ipv4Addr> {
    let digits = name
        .strip_prefix(FLOATING_PREFIX)
        .filter(|it| it.len() == 8)?;
    u32::from_str_radix(digits, 16)
        .ok()
        .map(Ipv4Addr::from_bits)
}

fn interfaces() -> Vec<InterfaceAddress> {
    getifaddrs().into_iter().flatten().collect()
}

fn ipv4_of(interface: &InterfaceAddress) -> Option<Ipv4Addr> {
    Some(interface.address?.as_sockaddr_in()?.ip())
}
