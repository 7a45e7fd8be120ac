//! Requests for networks: validated against the state and converted to changes.

use crate::requests::{
    Answer, RequestError, belongs_to, conflict, invalid, name_exists, name_taken,
};
use crate::state::addresses::ingress::INGRESS;
use crate::state::change::{Change, NetworkChange};
use crate::state::{State, lookup, obstacles};
use common::container::ContainerNetwork;
use common::network::{AddressPool, Attachment, Network, NetworkSpec, PortMode, Subnet};
use common::node::Node;
use common::service::{Service, ServicePhase, ServiceSpec};
use common::stack::PlannedNetwork;
use common::{IdGen, Name, NetworkId};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Networks that every Docker engine has. A service can select the first two by name.
const ENGINE_NETWORKS: [&str; 4] = ["host", "none", "bridge", "default"];
/// Eight addresses: network, gateway, broadcast, two tasks and three services.
const HOST_BITS_MIN: u8 = 3;

/// Why the addresses of a network are invalid.
#[derive(Debug, thiserror::Error)]
enum PoolError {
    #[error("{0} is too small: the minimum for IPv4 is /29")]
    TooSmall(Subnet),
    #[error("{0} has no addresses that tasks can use")]
    Unusable(Subnet),
    #[error("{0} needs IPv6: use --ipv6 (`enable_ipv6: true`)")]
    NeedsIpv6(Subnet),
    #[error("the range {range} is not in {subnet}")]
    RangeOutside { range: Subnet, subnet: Subnet },
    #[error("{what}: {address} is not in {subnet}")]
    AddressOutside {
        what: String,
        address: IpAddr,
        subnet: Subnet,
    },
}

pub fn create(
    state: &State,
    spec: NetworkSpec,
    ids: &mut IdGen,
) -> Answer<(NetworkId, Vec<Change>)> {
    if state.network_named(spec.name.as_str()).is_some() {
        return name_exists("network", &spec.name);
    }
    check(&spec)?;

    let (id, change) = creation(state, spec, &[], ids)?;
    Ok((id, vec![change]))
}

/// Returns the change that creates the network, if its subnets are free. Only new networks need
/// this check: existing networks keep their subnets.
fn creation(
    state: &State,
    spec: NetworkSpec,
    services: &[ServiceSpec],
    ids: &mut IdGen,
) -> Answer<(NetworkId, Change)> {
    for node in state.nodes() {
        if let Some(obstacle) = spec.subnets().find_map(|it| obstacles::of_subnet(node, it)) {
            return conflict(obstacle);
        }
    }
    state.check_subnets(&spec)?;

    let attachments = services
        .iter()
        .filter_map(|it| it.task.networks.get(spec.name.as_str()));

    let id = ids.network();
    let change = NetworkChange::Create {
        id,
        fixed_addresses: attachments.filter_map(|it| it.ipv4_address).collect(),
        spec: Box::new(spec),
    };
    Ok((id, Change::Network(change)))
}

/// Removes all given networks, or none if one is in use.
pub fn remove(state: &State, given: &[String]) -> Answer<Vec<Change>> {
    let mut seen = BTreeSet::new();
    for given in given {
        let network = lookup::network(state, given)?;
        state.check_network_unused(network)?;
        seen.insert(network.id);
    }
    Ok(seen.into_iter().map(removal).collect())
}

/// Whether the networks can be removed as soon as the last tasks of removed services and the
/// external containers have stopped.
pub fn may_be_unused_soon(state: &State, given: &[String]) -> bool {
    let mut networks = given.iter().map(|it| lookup::network(state, it));
    let is_removed = |it: &Arc<Service>| it.phase == ServicePhase::Removing;
    networks.all(|it| it.is_ok_and(|it| state.services_on_network(it.id).all(is_removed)))
        && remove(state, given).is_err()
}

fn removal(network: NetworkId) -> Change {
    Change::Network(NetworkChange::Remove { network })
}

fn update(network: &Network, spec: NetworkSpec) -> Change {
    Change::Network(NetworkChange::Set {
        network: network.id,
        base: network.version,
        spec: Box::new(spec),
    })
}

/// Removes all unused networks and returns their names.
pub fn prune(state: &State, keep: &[NetworkId]) -> (Vec<Name>, Vec<Change>) {
    let is_unused = |id| !keep.contains(&id) && state.services_on_network(id).next().is_none();
    let unused = state
        .networks()
        .filter(|it| is_unused(it.id) && !state.has_external_containers(it.id));
    unused
        .map(|it| (it.spec.name.clone(), removal(it.id)))
        .unzip()
}

/// Creates or changes a network of a stack to match its spec.
pub(crate) fn deploy(
    state: &State,
    stack: &Name,
    spec: NetworkSpec,
    services: &[ServiceSpec],
    ids: &mut IdGen,
) -> Answer<(PlannedNetwork, Option<Change>)> {
    let name = &spec.name;
    if spec.stack.as_ref() != Some(stack) {
        return invalid(format!("network {name} is not part of the stack {stack}"));
    }
    check(&spec)?;

    let new = Box::new(spec.clone());
    let Some(known) = state.network_named(name.as_str()) else {
        let (_, change) = creation(state, spec, services, ids)?;
        return Ok((PlannedNetwork::Create { spec: new }, Some(change)));
    };
    if !belongs_to(stack, known.spec.stack.as_ref(), &known.spec.labels) {
        return name_taken("network", name, known.spec.stack.as_ref());
    }
    if known.spec == spec {
        return Ok((PlannedNetwork::Keep, None));
    }

    let old = Box::new(known.spec.clone());
    if known.spec.is_same_for_tasks(&spec) {
        return Ok((
            PlannedNetwork::Update { old, new },
            Some(update(known, spec)),
        ));
    }

    // Only tasks would move to the new version.
    if let Some((node, container)) = state.external_containers_on(known.id).next() {
        return conflict(format!(
            "this change replaces the network {name}, which would cut off the container {} on {}: \
             give the new network another name",
            container.name, node.name
        ));
    }

    // A network from an earlier deployment may match. It still has these subnets.
    let is_match = |it: &&Arc<Network>| {
        (&it.spec.name, &it.spec.stack) == (&known.spec.name, &known.spec.stack)
            && it.spec.is_same_for_tasks(&spec)
    };
    let change = match state.networks().find(is_match) {
        Some(earlier) => update(earlier, spec),
        None => creation(state, spec, services, ids)?.1,
    };
    Ok((PlannedNetwork::Replace { old, new }, Some(change)))
}

/// Completes the spec with the IDs of its networks, its host ports and the ingress network.
pub(crate) fn resolve_networks(
    state: &State,
    known: Option<&ServiceSpec>,
    mut spec: ServiceSpec,
) -> Answer<ServiceSpec> {
    let is_attached = spec.task.container.network == ContainerNetwork::Engine;
    if !is_attached {
        // The engine publishes no ports there, so the service must not reserve them.
        spec.ports.clear();
    }

    let host_ports = spec
        .ports
        .iter()
        .filter(|it| it.mode == PortMode::Host)
        .cloned()
        .collect();
    if spec.task.host_ports != host_ports {
        Arc::make_mut(&mut spec.task).host_ports = host_ports;
    }
    if !is_attached {
        return Ok(spec);
    }

    drop_ingress(state, known, &mut spec)?;
    let given = std::mem::take(&mut Arc::make_mut(&mut spec.task).networks);
    for (given, attachment) in given {
        let is_on_node = |it: &Arc<Node>| it.description.engine.networks.contains(&given);
        let (name, network) = match find(state, &given) {
            Some(network) => (network.spec.name.to_string(), Some(network.id)),
            None if state.nodes().any(is_on_node) => (given, None),
            None => return conflict(no_network(&given)),
        };

        let attachment = Attachment {
            network,
            ..attachment
        };
        Arc::make_mut(&mut spec.task)
            .networks
            .insert(name, attachment);
    }

    // The ingress network may not exist yet.
    if state.needs_ingress(&spec) {
        let network = state.network_named(INGRESS).map(|it| it.id);
        let attachment = Attachment {
            network,
            ..Attachment::default()
        };
        Arc::make_mut(&mut spec.task)
            .networks
            .insert(INGRESS.to_owned(), attachment);
    }
    Ok(spec)
}

/// Finds a network by name or by its complete ID. The beginning of an ID is not enough: it could
/// also be a name.
fn find<'a>(state: &'a State, given: &str) -> Option<&'a Arc<Network>> {
    let mut others = state
        .networks()
        .filter(|it| it.spec.name.as_str() != INGRESS);
    state
        .network_named(given)
        .or_else(|| others.find(|it| it.id.to_string() == given))
}

fn no_network(name: &str) -> String {
    if ENGINE_NETWORKS.contains(&name) {
        return format!(
            "`{name}` is a network of each engine, which does not connect services on different \
             nodes: leave it out (the service can reach the outside anyway), or create a network \
             with `skep network create NAME`"
        );
    }
    format!(
        "there is no network {name}: create it with `skep network create {name}`, or find the \
         right name with `skep network ls`; for a macvlan network, run `docker network create` on \
         each node that may run the service"
    )
}

/// Removes the ingress network from the spec: skep adds it itself where a service needs it. A user
/// cannot request it, but may send back a spec that contains it.
fn drop_ingress(state: &State, known: Option<&ServiceSpec>, spec: &mut ServiceSpec) -> Answer<()> {
    let was_there = known.is_some_and(|it| it.task.networks.contains_key(INGRESS));
    let networks = &mut Arc::make_mut(&mut spec.task).networks;
    if networks.remove(INGRESS).is_none() {
        return Ok(());
    }

    if !was_there && !state.needs_ingress(spec) {
        return invalid(format!(
            "the network {INGRESS} is only for published ports, and services that need it are \
             attached automatically: create your own network with `skep network create`"
        ));
    }
    Ok(())
}

/// Checks the settings that do not depend on the state.
fn check(spec: &NetworkSpec) -> Answer<()> {
    let name = &spec.name;
    if ENGINE_NETWORKS.contains(&name.as_str()) {
        return invalid(format!(
            "every engine has its own network `{name}`: choose another name"
        ));
    }
    if name.as_str() == INGRESS && spec.internal {
        return invalid(format!(
            "{name} is the network for published ports and cannot be internal"
        ));
    }
    if spec.labels.contains_key("") || spec.driver_options.contains_key("") {
        return invalid("a label or an option has no name");
    }

    for (index, pool) in spec.pools.iter().enumerate() {
        check_pool(spec, pool).map_err(|it| RequestError::Invalid(it.to_string()))?;
        let earlier = &spec.pools[..index];
        if let Some(other) = earlier.iter().find(|it| it.subnet.overlaps(pool.subnet)) {
            return invalid(format!(
                "{} and {} overlap each other",
                pool.subnet, other.subnet
            ));
        }
    }
    Ok(())
}

fn check_pool(spec: &NetworkSpec, pool: &AddressPool) -> Result<(), PoolError> {
    let subnet = pool.subnet;
    let mut given = [subnet].into_iter().chain(pool.range);
    if let Some(small) = given.find(|it| it.host_bits() < HOST_BITS_MIN) {
        return Err(PoolError::TooSmall(small));
    }

    let first = subnet.first();
    if first.is_loopback() || first.is_multicast() || first.is_unspecified() {
        return Err(PoolError::Unusable(subnet));
    }
    if first.is_ipv6() && !spec.ipv6 {
        return Err(PoolError::NeedsIpv6(subnet));
    }
    if let Some(range) = pool.range
        && !subnet.covers(range)
    {
        return Err(PoolError::RangeOutside { range, subnet });
    }

    let gateway = pool.gateway.iter().map(|it| ("gateway", *it));
    let reserved = pool.taken.iter().map(|(name, it)| (name.as_str(), *it));
    for (what, address) in gateway.chain(reserved) {
        if !subnet.contains(address) {
            return Err(PoolError::AddressOutside {
                what: what.to_owned(),
                address,
                subnet,
            });
        }
    }
    Ok(())
}
