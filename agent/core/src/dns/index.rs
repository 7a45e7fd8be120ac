//! Lookup tables for DNS, built from one [`LocalView`].

use crate::network::LocalView;
use common::network::map::{MappedService, MappedTask, Segment};
use common::task::Slot;
use common::{NetworkId, NodeId, TaskId};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Names are in lower case. Services are referred to by their index in `services`.
#[derive(Debug, Default)]
pub struct NameIndex {
    services: Vec<IndexedService>,
    /// Full names and aliases on each network.
    names: BTreeMap<NetworkId, BTreeMap<String, Vec<usize>>>,
    full_names: BTreeMap<String, usize>,
    virtual_ips: BTreeMap<IpAddr, usize>,
    tasks: BTreeMap<IpAddr, TaskPosition>,
    networks: BTreeMap<NetworkId, Arc<Segment>>,
}

/// The index of a service, and of a task in that service.
#[derive(Debug, Clone, Copy)]
struct TaskPosition {
    service: usize,
    task: usize,
}

#[derive(Debug)]
pub(super) struct IndexedService {
    pub(super) service: Arc<MappedService>,
    /// The name of the service in lower case.
    name: String,
    /// Addresses of the tasks that serve.
    serving: BTreeMap<NetworkId, Vec<IpAddr>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Client<'a> {
    Task {
        task: &'a MappedTask,
        service: &'a IndexedService,
    },
    /// A container on this network that is not a task, started by `docker run`.
    Container(NetworkId),
    Host,
}

/// The services that a name matches on one network.
pub(super) struct NameMatch<'a> {
    pub(super) services: &'a [usize],
    pub(super) network: NetworkId,
}

impl NameIndex {
    pub fn of(view: &LocalView) -> NameIndex {
        let networks = view.map.segments.clone();
        let mut index = NameIndex {
            networks,
            ..NameIndex::default()
        };
        for service in view.map.services.values() {
            index.add(view, service);
        }
        index
    }

    fn add(&mut self, view: &LocalView, service: &Arc<MappedService>) {
        let number = self.services.len();
        let name = service.name.as_str().to_ascii_lowercase();

        for (network, endpoint) in &service.endpoints {
            let names = self.names.entry(*network).or_default();
            let aliases = endpoint.aliases.iter().map(|it| it.to_ascii_lowercase());
            for name in aliases.chain([name.clone()]) {
                let known = names.entry(name).or_default();
                if known.last() != Some(&number) {
                    known.push(number);
                }
            }
            self.virtual_ips
                .extend(endpoint.virtual_ip.map(|it| (it, number)));
        }

        for (task_number, task) in service.tasks.iter().enumerate() {
            let position = TaskPosition {
                service: number,
                task: task_number,
            };
            for address in task.addresses.values() {
                self.tasks.insert(*address, position);
            }
        }

        let mut serving: BTreeMap<NetworkId, Vec<IpAddr>> = BTreeMap::new();
        for (network, address) in view.serving(service).flat_map(|it| &it.addresses) {
            serving.entry(*network).or_default().push(*address);
        }

        self.full_names.insert(name.clone(), number);
        self.services.push(IndexedService {
            service: Arc::clone(service),
            name,
            serving,
        });
    }

    pub(super) fn client(&self, address: IpAddr) -> Option<Client<'_>> {
        if let Some(TaskPosition { service, task }) = self.tasks.get(&address) {
            let service = &self.services[*service];
            return Some(Client::Task {
                task: &service.service.tasks[*task],
                service,
            });
        }

        match self.network(address) {
            Some((_, network)) if network.gateway == address => Some(Client::Host),
            Some((id, _)) => Some(Client::Container(id)),
            None => address.is_loopback().then_some(Client::Host),
        }
    }

    /// Returns the name servers of the client's service. If it has none, those of the host apply.
    pub fn name_servers(&self, client: IpAddr) -> &[IpAddr] {
        match self.tasks.get(&client) {
            Some(position) => &self.services[position.service].service.name_servers,
            None => &[],
        }
    }

    pub(super) fn network(&self, address: IpAddr) -> Option<(NetworkId, &Segment)> {
        let mut networks = self.networks.iter().map(|(id, it)| (*id, &**it));
        networks.find(|(_, it)| it.subnet.contains(address))
    }

    /// Internal networks have no access to the outside.
    pub(super) fn has_outside_access(&self, network: NetworkId) -> bool {
        self.networks.get(&network).is_none_or(|it| !it.internal)
    }

    pub(super) fn services(&self, client: Client<'_>, name: &str) -> Option<NameMatch<'_>> {
        match client {
            Client::Host => {
                let number = self.full_names.get(name)?;
                let network = *self.services[*number].service.endpoints.keys().next()?;
                Some(NameMatch {
                    services: std::slice::from_ref(number),
                    network,
                })
            }
            Client::Container(network) => Some(NameMatch {
                services: self.names.get(&network)?.get(name)?,
                network,
            }),
            Client::Task { task, service } => self.for_task(task, service, name),
        }
    }

    /// Resolves a name for a task. Its own links come first, then the services of its own stack,
    /// then all services with the name.
    fn for_task(
        &self,
        task: &MappedTask,
        client: &IndexedService,
        name: &str,
    ) -> Option<NameMatch<'_>> {
        let mut others = None;
        let mut own_stack: Option<(usize, NameMatch<'_>)> = None;

        // After a service update, the task may still be on the old networks only.
        let endpoints = client.service.endpoints.iter();
        for (network, endpoint) in endpoints.filter(|(it, _)| task.addresses.contains_key(it)) {
            let Some(names) = self.names.get(network) else {
                continue;
            };
            let only = |it| NameMatch {
                services: std::slice::from_ref(it),
                network: *network,
            };

            let link = endpoint
                .links
                .iter()
                .find(|(link, _)| link.eq_ignore_ascii_case(name));
            if let Some((_, target)) = link {
                let target = target.as_str().to_ascii_lowercase();
                let targets = names.get(&target).into_iter().flatten();
                let mut targets = targets.filter(|it| self.services[**it].name == target);
                if let Some(target) = targets.next() {
                    return Some(only(target));
                }
            }

            let Some(services) = names.get(name) else {
                continue;
            };
            for service in services {
                let full_name = &self.services[*service].name;
                let is_longer = own_stack
                    .as_ref()
                    .is_none_or(|(length, _)| full_name.len() > *length);
                if is_longer && is_same_stack(&client.name, full_name, name) {
                    own_stack = Some((full_name.len(), only(service)));
                }
            }
            others = others.or(Some(NameMatch {
                services,
                network: *network,
            }));
        }

        own_stack.map(|(_, it)| it).or(others)
    }

    /// Resolves `SERVICE.SLOT` and `SERVICE.SLOT.TASK`, also for a task that does not serve.
    pub(super) fn task(&self, client: Client<'_>, name: &str) -> Option<IpAddr> {
        let (rest, last) = name.rsplit_once('.')?;
        let with_id = last.parse::<TaskId>().ok().and_then(|id| {
            let (service, slot) = rest.rsplit_once('.')?;
            self.task_in(client, service, slot, |it| it.id == id)
        });
        with_id.or_else(|| self.task_in(client, rest, last, |_| true))
    }

    fn task_in(
        &self,
        client: Client<'_>,
        service: &str,
        slot: &str,
        matches_id: impl Fn(&MappedTask) -> bool,
    ) -> Option<IpAddr> {
        let node = slot.parse::<NodeId>().map(Slot::Node).ok();
        let slot = node.or_else(|| slot.parse().map(Slot::Replica).ok())?;
        let NameMatch { services, network } = self.services(client, service)?;

        let tasks = services
            .iter()
            .flat_map(|it| &self.services[*it].service.tasks);
        let matching = tasks.filter(|it| it.slot == slot && matches_id(it));
        // During an update, a slot can have two tasks: prefer the one that serves, then the newer
        // one.
        let best = matching.max_by_key(|it| (it.serves, it.id))?;
        best.addresses.get(&network).copied()
    }

    pub(super) fn virtual_ip(&self, service: usize, network: NetworkId) -> Option<&IpAddr> {
        self.services[service]
            .service
            .endpoints
            .get(&network)?
            .virtual_ip
            .as_ref()
    }

    /// Returns the addresses of the serving tasks. While there are none, a task of the service
    /// finds itself: some programs listen on their service's name.
    pub(super) fn serving<'a>(
        &'a self,
        client: Client<'a>,
        service: usize,
        network: NetworkId,
    ) -> &'a [IpAddr] {
        let wanted = &self.services[service];
        match (wanted.serving.get(&network), client) {
            (Some(addresses), _) => addresses,
            (None, Client::Task { task, service }) if service.name == wanted.name => task
                .addresses
                .get(&network)
                .map_or(&[], std::slice::from_ref),
            (None, _) => &[],
        }
    }

    /// Name for a reverse lookup. A task has the name of its container.
    pub(super) fn name(&self, address: IpAddr) -> Option<String> {
        if let Some(service) = self.virtual_ips.get(&address) {
            return Some(self.services[*service].service.name.to_string());
        }
        let TaskPosition { service, task } = self.tasks.get(&address)?;
        let service = &self.services[*service].service;
        let MappedTask { id, slot, .. } = &service.tasks[*task];
        Some(format!("{}.{slot}.{id}", service.name))
    }
}

/// Whether the service `other` is `name` in the same stack as the service `own`. Several stacks on
/// a shared network may each have a `web`: a client gets the one of its own stack. A stack name may
/// be the prefix of another one, so the longest match wins.
fn is_same_stack(own: &str, other: &str, name: &str) -> bool {
    let stack = other.strip_suffix(name).filter(|it| it.ends_with('_'));
    stack.is_some_and(|it| own.starts_with(it))
}
