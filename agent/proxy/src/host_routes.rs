//! Reads the devices and routes of this machine, which show whether a client is a container.
//!
//! The proxy asks for changes after it has accepted a connection. A client's route exists before
//! its connection does, so there is no moment in which a new container passes as another machine.

use agent_core::proxy::host_routes::{HostDevice, HostRoute, HostRoutes};
use common::network::Subnet;
use netlink::RouteChanges;
use netlink::route::{Device, RouteSocket};
use nix::libc::{RT_TABLE_LOCAL, RT_TABLE_MAIN, RTN_ANYCAST, RTN_LOCAL, RTN_UNICAST};

#[derive(Debug)]
pub(crate) struct HostRouteReader {
    socket: RouteSocket,
    changes: RouteChanges,
    is_outdated: bool,
}

impl HostRouteReader {
    pub(crate) fn open() -> netlink::Result<HostRouteReader> {
        Ok(HostRouteReader {
            socket: RouteSocket::open()?,
            changes: RouteChanges::subscribe()?,
            is_outdated: true,
        })
    }

    /// Returns `None` if the routes are those that it has returned last.
    pub(crate) async fn read_if_changed(&mut self) -> netlink::Result<Option<HostRoutes>> {
        self.is_outdated |= self.changes.take();
        if !self.is_outdated {
            return Ok(None);
        }

        let host = self.read().await?;
        self.is_outdated = false;
        Ok(Some(host))
    }

    async fn read(&self) -> netlink::Result<HostRoutes> {
        let mut host = HostRoutes::default();

        for device in self.socket.list::<Device>().await? {
            host.devices.push(HostDevice {
                index: device.index,
                kind: device.kind,
                bridge: device.master,
            });
        }

        for found in self.socket.list_destinations().await? {
            let Some(subnet) = Subnet::new(found.to, found.prefix_bits) else {
                continue;
            };
            let route = HostRoute {
                subnet,
                device: found.device,
                has_gateway: found.has_gateway,
                metric: found.metric,
            };

            // Other tables apply only to some packets, such as those for a VPN in a container.
            match (found.kind, u8::try_from(found.table)) {
                (RTN_LOCAL | RTN_ANYCAST, Ok(RT_TABLE_LOCAL | RT_TABLE_MAIN)) => {
                    host.own_addresses.push(route)
                }
                (RTN_UNICAST, Ok(RT_TABLE_MAIN)) => host.routes.push(route),
                _ => {}
            }
        }
        Ok(host)
    }
}
