//! Allocates service endpoints: a virtual IP on each network, and numbers for published ports.

use super::allocation::addresses_from;
use super::{Allocated, AllocationError, State};
use crate::state::networks::discoverable_networks;
use common::network::{EndpointMode, PortMode, Protocol, ports};
use common::service::{Service, ServiceEndpoint};
use common::{NetworkId, ServiceId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Ports without a requested number get one from this range, as in Docker.
const PORT_FIRST: u16 = 30_000;
const PORT_LAST: u16 = 32_767;

impl State {
    /// Allocates what the service lacks. It keeps its addresses and ports as long as it needs them.
    pub(crate) fn allocate_endpoint(&self, service: &mut Service) -> Allocated<()> {
        self.check_fixed_addresses(service)?;
        let virtual_ips = self.virtual_ips_for(service)?;
        let ports = self.ports_for(service)?;
        service.endpoint = ServiceEndpoint { virtual_ips, ports };
        Ok(())
    }

    fn virtual_ips_for(&self, service: &Service) -> Allocated<BTreeMap<NetworkId, IpAddr>> {
        if service.spec.endpoint == EndpointMode::DnsRoundRobin {
            return Ok(BTreeMap::new());
        }

        let mut virtual_ips = service.endpoint.virtual_ips.clone();
        let networks = discoverable_networks(&service.spec.task);
        let networks: BTreeSet<NetworkId> = networks.map(|(id, _)| id).collect();

        // Keep the virtual IP on a network that the service leaves, until its last task has left.
        let has_tasks_on = |network: &NetworkId| {
            let mut tasks = self
                .tasks_of(service.id)
                .filter(|it| !it.status.state.is_terminal());
            tasks.any(|it| it.addresses.contains_key(network))
        };
        virtual_ips.retain(|network, _| networks.contains(network) || has_tasks_on(network));

        for network in networks {
            if let Entry::Vacant(missing) = virtual_ips.entry(network) {
                missing.insert(self.free_virtual_ip(network)?);
            }
        }
        Ok(virtual_ips)
    }

    fn free_virtual_ip(&self, network: NetworkId) -> Allocated<IpAddr> {
        let allocation = self.allocation_or_error(network)?;
        let mut all = addresses_from(allocation.virtual_ips, self.version().0);
        let free = all.find(|it| allocation.is_usable(*it) && self.is_free(network, *it));
        free.ok_or_else(|| AllocationError::NoFreeVirtualIp {
            network: self.network_name(network),
        })
    }

    /// Numbers for published ports without a requested number. Existing ones are kept.
    fn ports_for(&self, service: &Service) -> Allocated<BTreeMap<(Protocol, u16), u16>> {
        let published = service
            .spec
            .ports
            .iter()
            .filter(|it| it.mode == PortMode::Ingress);
        let mut assigned = BTreeMap::new();
        let mut taken = None;

        for port in published {
            let key = (port.protocol, port.target);
            if let Some(number) = port.published {
                if ports::RESERVED.contains(&(number, port.protocol)) {
                    return Err(AllocationError::ReservedPort {
                        port: number,
                        protocol: port.protocol,
                    });
                }
                continue;
            }
            if let Some(existing) = service.endpoint.ports.get(&key) {
                assigned.insert(key, *existing);
                continue;
            }

            let taken = taken.get_or_insert_with(|| self.taken_ports(service));
            let Some(number) = free_port(service.id, port.protocol, port.target, taken) else {
                return Err(AllocationError::NoFreePort {
                    service: service.spec.name.clone(),
                    first: PORT_FIRST,
                    last: PORT_LAST,
                });
            };
            taken.insert((number, port.protocol));
            assigned.insert(key, number);
        }
        Ok(assigned)
    }

    /// Releases the subnet of a removed network, and the virtual IPs in it.
    pub(crate) fn release_subnet(&mut self, network: NetworkId) {
        self.tables.addresses.networks.remove(&network);

        let has_virtual_ip = |it: &&Arc<Service>| it.endpoint.virtual_ips.contains_key(&network);
        let services: Vec<Service> = self
            .services()
            .filter(has_virtual_ip)
            .map(|it| (**it).clone())
            .collect();
        for mut service in services {
            service.endpoint.virtual_ips.remove(&network);
            self.put_service(Arc::new(service));
        }
    }

    fn taken_ports(&self, service: &Service) -> BTreeSet<(u16, Protocol)> {
        let others = self.active_services().filter(|it| it.id != service.id);
        let published = others
            .flat_map(|it| it.ingress_ports())
            .chain(service.ingress_ports());
        published
            .map(|(number, port)| (number, port.protocol))
            .collect()
    }
}

/// Finds a free port, starting at a number derived from the service ID. The first free number would
/// often be one that the next service of the same stack requests explicitly.
fn free_port(
    service: ServiceId,
    protocol: Protocol,
    target: u16,
    taken: &BTreeSet<(u16, Protocol)>,
) -> Option<u16> {
    let count = u64::from(PORT_LAST - PORT_FIRST) + 1;
    let start = service.0.rotate_left(target.into()) % count;
    let all = (0..count).filter_map(|it| u16::try_from((start + it) % count).ok());
    all.map(|it| PORT_FIRST + it)
        .find(|it| !taken.contains(&(*it, protocol)))
}
