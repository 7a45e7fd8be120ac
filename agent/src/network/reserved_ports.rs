//! Reserves published ports with sockets that never receive anything, because the kernel forwards
//! the packets. So no other program can take such a port, and one that already has it keeps it.

use common::{network::Protocol, network::map::NetworkMap};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use tokio::net::TcpSocket;

pub(super) type Port = (Protocol, u16);

#[derive(Debug, Default)]
pub(super) struct ReservedPorts {
    held: BTreeMap<Port, ReservedPort>,
    /// Published ports that other programs use.
    pub(super) foreign: BTreeSet<Port>,
    /// Published ports that other programs use on loopback addresses only.
    pub(super) loopback: BTreeSet<Port>,
}

/// A bound socket that does not listen. While the kernel does not forward the port, connections are
/// refused, and no external load balancer takes this node for a working backend.
type ReservedPort = Box<dyn Any + Send + Sync>;

impl ReservedPorts {
    /// Reserves the free published ports, and releases those that are no longer published.
    pub(super) fn update(&mut self, map: &NetworkMap, own: IpAddr) {
        let ports = map.services.values().flat_map(|it| &it.ports);
        let published: BTreeSet<Port> = ports.map(|it| (it.protocol, it.published)).collect();

        self.held.retain(|port, _| published.contains(port));
        self.foreign.retain(|port| published.contains(port));
        for port in std::mem::take(&mut self.loopback) {
            // The other program may have released it.
            self.held.remove(&port);
        }

        for port in published {
            if !self.held.contains_key(&port) {
                self.reserve(port, own);
            }
        }
    }

    fn reserve(&mut self, port: Port, own: IpAddr) {
        let (protocol, number) = port;

        let mut bound = bind(protocol, (Ipv4Addr::UNSPECIFIED, number).into());
        if bound.is_err() {
            // A program that listens on loopback addresses only does not conflict.
            bound = bind(protocol, (own, number).into());
            if bound.is_ok() {
                self.loopback.insert(port);
            }
        }

        match bound {
            Ok(socket) => {
                self.held.insert(port, socket);
                if self.foreign.remove(&port) {
                    tracing::info!(port = number, "a published port is free on this node now");
                }
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                if self.foreign.insert(port) {
                    let protocol = protocol.as_str();
                    tracing::warn!(
                        "port {number}/{protocol} is published by the cluster, but another program \
                         on this node uses it and keeps it (`ss -lnp` shows which one)"
                    );
                }
            }
            Err(error) => tracing::debug!(%error, port = number, "cannot reserve a published port"),
        }
    }
}

fn bind(protocol: Protocol, address: SocketAddr) -> io::Result<ReservedPort> {
    match protocol {
        Protocol::Tcp => {
            let socket = match address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            // Closed connections block a port for a minute. With this option they do not, but a
            // listening socket still does.
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            socket.set_reuseaddr(false)?;
            Ok(Box::new(socket))
        }
        Protocol::Udp => Ok(Box::new(UdpSocket::bind(address)?)),
        // SCTP ports are not reserved, because other programs rarely use them.
        Protocol::Sctp => Ok(Box::new(())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::network::map::{MappedService, PublishedPort};
    use common::{NetworkId, ServiceId};
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    fn map(published: &[u16]) -> NetworkMap {
        let port = |it: &u16| PublishedPort {
            published: *it,
            protocol: Protocol::Tcp,
            target: 80,
            network: NetworkId(1),
            allowed_sources: Vec::new(),
            ipv6: false,
            previous_targets: [].into(),
        };
        let service = MappedService {
            name: "web".parse().unwrap(),
            endpoints: BTreeMap::new(),
            ports: published.iter().map(port).collect(),
            routes: Vec::new(),
            listening_ports: None,
            name_servers: Vec::new(),
            tasks: Vec::new(),
        };
        NetworkMap {
            services: [(ServiceId(1), Arc::new(service))].into(),
            ..NetworkMap::default()
        }
    }

    #[test]
    fn other_programs_keep_their_ports() {
        let own = IpAddr::from([127, 0, 0, 1]);
        let inner = IpAddr::from([127, 0, 0, 53]);
        let mut ports = ReservedPorts::default();
        for (other, foreign, loopback) in [(own, 1, 0), (inner, 0, 1)] {
            let other = TcpListener::bind((other, 0)).unwrap();
            let port = other.local_addr().unwrap().port();
            ports.update(&map(&[port]), own);
            assert_eq!(
                (ports.foreign.len(), ports.loopback.len()),
                (foreign, loopback)
            );
            drop(other);
            ports.update(&map(&[port]), own);
            assert_eq!((ports.foreign.len(), ports.loopback.len()), (0, 0));
            assert!(
                TcpListener::bind((inner, port)).is_err(),
                "other programs cannot bind it"
            );
            assert!(
                TcpStream::connect((own, port)).is_err(),
                "connections are refused"
            );
            ports.update(&map(&[]), own);
            assert!(
                TcpListener::bind((own, port)).is_ok(),
                "the port is released"
            );
        }
    }
}
