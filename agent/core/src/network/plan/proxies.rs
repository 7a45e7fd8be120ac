//! The part of the plan that only a cluster with a domain has.

use super::{Plan, ipv4};
use crate::network::kernel_state::{Element, RouteEntry};
use crate::network::tunnel::Tunnel;
use common::network::map::{MappedRoute, MappedTask};
use common::network::proxies::ProxyAddresses;
use common::network::{Protocol, Subnet};
use std::net::Ipv4Addr;

impl Plan<'_> {
    pub(super) fn add_proxies(&mut self) {
        let map = &self.view.map;
        if !map.has_domains() {
            return;
        }

        self.add_own_proxy();
        self.add_other_proxies();
        self.add_proxy_ports();

        for service in map.services.values() {
            for route in &service.routes {
                for task in &service.tasks {
                    self.add_route_target(route, task);
                }
            }
        }
    }

    fn add_own_proxy(&mut self) {
        let Some(own) = self.view.map.peers.get(&self.view.own) else {
            return;
        };

        for address in ProxyAddresses::of_node(own.number).both() {
            self.add_route(RouteEntry::ProxyAddress(address));
            self.add_element(Element::ClusterSubnet(Subnet::single(address.into())));
        }
    }

    fn add_other_proxies(&mut self) {
        for node in self.other_nodes() {
            let addresses = ProxyAddresses::of_node(node.number);

            self.add_route_to_proxy(addresses.plain, node.inner);
            if let Some(encrypted) = node.encrypted() {
                self.add_route_to_proxy(addresses.encrypted, encrypted.inner);
            }
        }
    }

    fn add_route_to_proxy(&mut self, address: Ipv4Addr, through: Ipv4Addr) {
        let tunnels = &self.desired.setup.tunnels;
        if !tunnels.contains_key(&Tunnel::to(through)) {
            return;
        }

        let subnet = Subnet::single(address.into());
        self.add_route(RouteEntry::Block { subnet, through });
        self.add_element(Element::ClusterSubnet(subnet));
    }

    /// Adds the ports at which this node answers for a floating address itself. Without them, the
    /// clients on this node go to the holder.
    fn add_proxy_ports(&mut self) {
        if !self.view.has_working_proxy {
            return;
        }

        for port in self.view.map.proxy.settings.ports() {
            self.add_element(Element::ProxyPort(Protocol::Tcp, port));
        }
    }

    fn add_route_target(&mut self, route: &MappedRoute, task: &MappedTask) {
        if let Some(target) = route.target(task)
            && let Some(address) = ipv4(target.ip())
        {
            self.add_element(Element::RouteTarget(address, target.port()));
        }
    }
}
