//! Answers on the IPv6 side of published ports, and relays each client to the IPv4 side.
//!
//! Containers have no IPv6, so the kernel cannot forward these packets. Docker's `docker-proxy`
//! does the same job under Compose. The firewall sees only the relay's own connections, so the
//! relay checks the allowed sources itself.

mod tcp;
mod udp;

use super::reserved_ports::{Port, ReservedPorts};
use common::network::map::{NetworkMap, PublishedPort};
use common::network::{Protocol, Subnet};
use runtime::net::quota::{Permit, Quota, client_network};
use runtime::supervisor::{OnFailure, Scope};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

/// The limits for each protocol. They keep the relay within the daemon's file descriptors, and
/// within 32 MiB of buffers. One customer of a provider gets a quarter.
const CLIENTS_MAX: usize = 2_048;
const CLIENTS_PER_NETWORK_MAX: usize = CLIENTS_MAX / 4;
/// Another program may release a port.
const BIND_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The relays of all published ports. Each ends when its sender is dropped.
pub(super) struct Ipv6Relay {
    scope: Scope,
    ports: BTreeMap<Port, watch::Sender<Settings>>,
    tcp_limits: Limits,
    udp_limits: Limits,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Settings {
    /// The IPv4 side of the port, from which the kernel forwards to a task.
    upstream: SocketAddr,
    allowed_sources: Vec<Subnet>,
}

#[derive(Debug, Clone)]
struct Limits {
    total: Quota<()>,
    per_network: Quota<IpAddr>,
}

impl Ipv6Relay {
    pub(super) fn new(scope: Scope) -> Ipv6Relay {
        Ipv6Relay {
            scope,
            ports: BTreeMap::new(),
            tcp_limits: Limits::new(),
            udp_limits: Limits::new(),
        }
    }

    pub(super) fn update(&mut self, map: &NetworkMap, reserved: &ReservedPorts, own: IpAddr) {
        let published = map.services.values().flat_map(|it| &it.ports);
        let wanted: BTreeMap<Port, Settings> = published
            .filter_map(|it| {
                Some((
                    (it.protocol, it.published),
                    Settings::of(it, reserved, own)?,
                ))
            })
            .collect();

        self.ports.retain(|port, _| wanted.contains_key(port));
        for (port, settings) in wanted {
            match self.ports.get(&port) {
                Some(relay) => drop(relay.send_replace(settings)),
                None => self.start(port, settings),
            }
        }
    }

    fn start(&mut self, port: Port, settings: Settings) {
        let (sender, settings) = watch::channel(settings);
        self.ports.insert(port, sender);

        let (protocol, number) = port;
        let tcp_limits = self.tcp_limits.clone();
        let udp_limits = self.udp_limits.clone();

        let relay = async move {
            let serve = async {
                match protocol {
                    Protocol::Tcp => {
                        tcp::serve(bind(number, Type::STREAM).await?, &settings, &tcp_limits).await
                    }
                    Protocol::Udp => {
                        udp::serve(bind(number, Type::DGRAM).await?, &settings, &udp_limits).await
                    }
                    Protocol::Sctp => Ok(()),
                }
            };

            tokio::select! {
                Err(error) = serve => tracing::debug!(%error, port = number, "cannot relay IPv6"),
                () = until_unpublished(settings.clone()) => {}
            }
        };
        self.scope
            .spawn_until_cancelled("IPv6 relay", OnFailure::Log, relay);
    }
}

impl Settings {
    /// Returns `None` if the port has no IPv6 side on this node.
    fn of(port: &PublishedPort, reserved: &ReservedPorts, own: IpAddr) -> Option<Settings> {
        let key = (port.protocol, port.published);
        if !port.ipv6 || reserved.foreign.contains(&key) {
            return None;
        }

        // Through the loopback address, the task sees a gateway and not an address of the LAN,
        // which it might trust.
        let address = if reserved.loopback.contains(&key) {
            own
        } else {
            Ipv4Addr::LOCALHOST.into()
        };
        Some(Settings {
            upstream: SocketAddr::new(address, port.published),
            allowed_sources: port.allowed_sources.clone(),
        })
    }

    /// As with IPv4, the node's own programs are always allowed.
    fn allows(&self, client: IpAddr) -> bool {
        let sources = &self.allowed_sources;
        sources.is_empty() || client.is_loopback() || sources.iter().any(|it| it.contains(client))
    }
}

impl Limits {
    fn new() -> Limits {
        Limits {
            total: Quota::new(CLIENTS_MAX),
            per_network: Quota::new(CLIENTS_PER_NETWORK_MAX),
        }
    }

    fn admit(&self, client: IpAddr) -> Option<[Permit; 2]> {
        let of_network = self.per_network.acquire(client_network(client))?;
        Some([of_network, self.total.acquire(())?])
    }
}

async fn until_unpublished(mut settings: watch::Receiver<Settings>) {
    while settings.changed().await.is_ok() {}
}

/// Waits until the port is free. Fails if the node has no IPv6.
async fn bind(port: u16, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, kind, None)?;
    socket.set_only_v6(true)?;
    socket.set_nonblocking(true)?;
    // For UDP, this would allow a second program on the port.
    socket.set_reuse_address(kind == Type::STREAM)?;

    let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into();
    let mut has_warned = false;
    loop {
        match socket.bind(&address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            result => return result.map(|()| socket),
        }

        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                port,
                "another program uses a published port for IPv6, and keeps it"
            );
        }
        tokio::time::sleep(BIND_AGAIN_AFTER).await;
    }
}
