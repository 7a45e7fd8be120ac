//! Lookup tables for DNS, built from one [`LocalView`].

use super::external::ExternalNames;
use crate::network::LocalView;
use common::network::map::{MappedEndpoint, MappedService, MappedTask, Segment};
use common::task::Slot;
use common::{NetworkId, NodeId, TaskId};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The lookup tables from which the DNS server answers. Names are in lower case. Services are
/// referred to by their index in `services`.
#[derive(Debug, Default)]
pub struct NameIndex {
    services: Vec<IndexedService>,
    /// Full names and aliases on each network.
    names: BTreeMap<NetworkId, BTreeMap<String, Vec<usize>>>,
    full_names: BTreeMap<String, usize>,
    virtual_ips: BTreeMap<IpAddr, usize>,
    tasks: BTreeMap<IpAddr, TaskPosition>,
    networks: BTreeMap<NetworkId, Arc<Segment>>,
    pub(super) external: ExternalNames,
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
    /// An external container, by the source address of its query.
    External(IpAddr),
    /// A container of which only this network is known.
    Container(NetworkId),
    Host,
}

/// The services that a name matches on one network.
pub(super) struct NameMatch<'a> {
    pub(super) services: &'a [usize],
    pub(super) network: NetworkId,
}

impl<'a> NameMatch<'a> {
    fn only(service: &'a usize, network: NetworkId) -> NameMatch<'a> {
        NameMatch {
            services: std::slice::from_ref(service),
            network,
        }
    }
}

impl NameIndex {
    pub fn of(view: &LocalView) -> NameIndex {
        let mut index = NameIndex {
            networks: view.map.segments.clone(),
            external: ExternalNames::of(view),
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
            self.add_name(*network, name.clone(), number);
            for alias in &endpoint.aliases {
                self.add_name(*network, alias.to_ascii_lowercase(), number);
            }
            if let Some(address) = endpoint.virtual_ip {
                self.virtual_ips.insert(address, number);
            }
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

    fn add_name(&mut self, network: NetworkId, name: String, service: usize) {
        let names = self.names.entry(network).or_default();
        let services = names.entry(name).or_default();

        // Services are added one after another, so only the last one can be the same.
        if services.last() != Some(&service) {
            services.push(service);
        }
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
            _ if self.external.senders(address).next().is_some() => Some(Client::External(address)),
            Some((id, _)) => Some(Client::Container(id)),
            None if address.is_loopback() => Some(Client::Host),
            None => None,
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
        let (id, segment) = self
            .networks
            .iter()
            .find(|(_, segment)| segment.subnet.contains(address))?;
        Some((*id, segment))
    }

    /// Internal networks have no access to the outside.
    pub(super) fn has_outside_access(&self, network: NetworkId) -> bool {
        self.networks.get(&network).is_none_or(|it| !it.internal)
    }

    pub(super) fn services(&self, client: Client<'_>, name: &str) -> Option<NameMatch<'_>> {
        match client {
            Client::Host => {
                let number = self.full_names.get(name)?;
                let service = &self.services[*number].service;
                let first_network = service.endpoints.keys().next()?;
                Some(NameMatch::only(number, *first_network))
            }
            Client::External(_) => self.networks_of(client).find_map(|it| self.named(it, name)),
            Client::Container(network) => self.named(network, name),
            Client::Task { task, service } => self.for_task(task, service, name),
        }
    }

    pub(super) fn networks_of(&self, client: Client<'_>) -> impl Iterator<Item = NetworkId> {
        let all = self.networks.keys().copied();
        all.filter(move |it| self.is_on(client, *it))
    }

    /// Returns all services with this name or alias on the network.
    fn named(&self, network: NetworkId, name: &str) -> Option<NameMatch<'_>> {
        let names = self.names.get(&network)?;
        let services = names.get(name)?;
        Some(NameMatch { services, network })
    }

    /// Resolves a name for a task. Its own links come first, then the services of its own stack,
    /// then all services with the name.
    fn for_task(
        &self,
        task: &MappedTask,
        client: &IndexedService,
        name: &str,
    ) -> Option<NameMatch<'_>> {
        let mut first_match = None;
        let mut in_own_stack = None;
        let mut longest_in_own_stack = 0;

        for (network, endpoint) in &client.service.endpoints {
            // After a service update, the task may still be on the old networks only.
            if !task.addresses.contains_key(network) {
                continue;
            }
            if let Some(target) = self.link_target(*network, endpoint, name) {
                return Some(target);
            }
            let Some(found) = self.named(*network, name) else {
                continue;
            };

            // A stack's name may be the prefix of another one, so the longest match wins.
            for service in found.services {
                let full_name = &self.services[*service].name;
                let is_longer = full_name.len() > longest_in_own_stack;
                if is_longer && is_same_stack(&client.name, full_name, name) {
                    in_own_stack = Some(NameMatch::only(service, *network));
                    longest_in_own_stack = full_name.len();
                }
            }
            first_match.get_or_insert(found);
        }

        in_own_stack.or(first_match)
    }

    /// Returns the service to which the endpoint has a link with this name, if that service is on
    /// the network too.
    fn link_target(
        &self,
        network: NetworkId,
        endpoint: &MappedEndpoint,
        name: &str,
    ) -> Option<NameMatch<'_>> {
        let (_, target) = endpoint
            .links
            .iter()
            .find(|(link, _)| link.eq_ignore_ascii_case(name))?;
        let target = target.as_str().to_ascii_lowercase();

        // Other services can have the target's name as an alias.
        let candidates = self.named(network, &target)?.services;
        let service = candidates
            .iter()
            .find(|it| self.services[**it].name == target)?;
        Some(NameMatch::only(service, network))
    }

    /// Resolves `SERVICE.SLOT` and `SERVICE.SLOT.TASK`, also for a task that does not serve.
    pub(super) fn task(&self, client: Client<'_>, name: &str) -> Option<IpAddr> {
        let (rest, last) = name.rsplit_once('.')?;

        if let Ok(id) = last.parse::<TaskId>()
            && let Some((service, slot)) = rest.rsplit_once('.')
            && let Some(address) = self.task_in(client, service, slot, Some(id))
        {
            return Some(address);
        }

        // The slot of a global service is the ID of a node, which looks like that of a task.
        self.task_in(client, rest, last, None)
    }

    fn task_in(
        &self,
        client: Client<'_>,
        service: &str,
        slot: &str,
        id: Option<TaskId>,
    ) -> Option<IpAddr> {
        let slot = parse_slot(slot)?;
        let NameMatch { services, network } = self.services(client, service)?;

        let matching = services
            .iter()
            .flat_map(|service| &self.services[*service].service.tasks)
            .filter(|task| task.slot == slot && id.is_none_or(|id| task.id == id));

        // During an update, a slot can have two tasks: prefer the one that serves, then the newer
        // one.
        let best = matching.max_by_key(|it| (it.serves, it.id))?;
        best.addresses.get(&network).copied()
    }

    /// Translates the name that Docker Compose gives to a container: `shop-web-2` and the older
    /// `shop_web_2` are `shop_web.2`. So is its default host name, `web-2`.
    ///
    /// The only replica becomes `shop_web`. Programs such as nginx look a name up once, and only
    /// the service's address outlasts a restart.
    pub(super) fn of_compose_name(&self, client: Client<'_>, name: &str) -> Option<String> {
        let (prefix, slot) = name.rsplit_once(['-', '_'])?;
        let slot: u32 = slot.parse().ok()?;

        // Stacks and services may have hyphens too, so any of them can be the one between both.
        let with_underscore = |(at, _)| format!("{}_{}", &prefix[..at], &prefix[at + 1..]);
        let mut candidates = prefix.match_indices(['-', '_']).map(with_underscore);
        let found = candidates.find_map(|it| {
            self.services(client, &it)?;
            self.full_names.get(&it)
        });

        let by_short_name = |it: &str| self.services(client, it)?.services.first();
        let found = found
            .or_else(|| by_short_name(prefix))
            .or_else(|| by_short_name(&prefix.replace('-', "_")))?;

        let IndexedService { service, name, .. } = &self.services[*found];
        if slot == 1 && service.tasks.iter().all(|it| it.slot == Slot::Replica(1)) {
            Some(name.clone())
        } else {
            Some(format!("{name}.{slot}"))
        }
    }

    /// Splits `db.shop_default` into `db` and the network.
    pub(super) fn split_network<'a>(&self, name: &'a str) -> Option<(&'a str, NetworkId)> {
        self.networks.iter().find_map(|(id, segment)| {
            let network = segment.name.as_str();
            let (rest, end) = name.split_at_checked(name.len().checked_sub(network.len())?)?;
            let rest = rest.strip_suffix('.')?;
            end.eq_ignore_ascii_case(network).then_some((rest, *id))
        })
    }

    pub(super) fn virtual_ip(&self, service: usize, network: NetworkId) -> Option<&IpAddr> {
        let service = &self.services[service].service;
        let endpoint = service.endpoints.get(&network)?;
        endpoint.virtual_ip.as_ref()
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
        if let Some(addresses) = wanted.serving.get(&network) {
            return addresses;
        }

        if let Client::Task { task, service } = client
            && service.name == wanted.name
            && let Some(own_address) = task.addresses.get(&network)
        {
            return std::slice::from_ref(own_address);
        }
        &[]
    }

    /// Returns the name for a reverse lookup. A task has the name of its container.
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

fn parse_slot(text: &str) -> Option<Slot> {
    if let Ok(node) = text.parse::<NodeId>() {
        return Some(Slot::Node(node));
    }
    text.parse().ok().map(Slot::Replica)
}

/// Whether the service `other` is `name` in the same stack as the service `own`. Several stacks on
/// a shared network may each have a `web`: a client gets the one of its own stack.
fn is_same_stack(own: &str, other: &str, name: &str) -> bool {
    let Some(stack_prefix) = other.strip_suffix(name) else {
        return false;
    };
    stack_prefix.ends_with('_') && own.starts_with(stack_prefix)
}
