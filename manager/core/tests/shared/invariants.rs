//! Invariants of the cluster state, for the scenarios and the simulation.

use common::network::Subnet;
use common::task::{Placement, Slot, Task, TaskState};
use common::{NetworkId, Version};
use manager_core::state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Describes every violated invariant.
pub(crate) fn violations(state: &State) -> Vec<String> {
    let mut found = Vec::new();
    indexes(state, &mut found);
    tasks(state, &mut found);
    slots(state, &mut found);
    config_refs(state, &mut found);
    networks(state, &mut found);
    blocks(state, &mut found);
    addresses(state, &mut found);
    ports(state, &mut found);
    found
}

fn indexes(state: &State, found: &mut Vec<String>) {
    if State::from(state.tables().clone()) != *state {
        found.push("the indexes do not match the tables".to_owned());
    }
}

fn tasks(state: &State, found: &mut Vec<String>) {
    for task in state.tasks() {
        if state.service(task.service).is_none() {
            found.push(format!("task {} belongs to no service", task.id));
        }
        let placed = task.placement != Placement::Unplaced;
        let assigned = task.status.state >= TaskState::Assigned;
        if assigned != placed && task.status.state != TaskState::Orphaned {
            found.push(format!(
                "task {} is {}, which does not match its placement",
                task.id, task.status.state
            ));
        }
    }
}

/// Each slot has at most one live task. During an update it may have a second one, created from
/// another template. The new task of a move does not count.
fn slots(state: &State, found: &mut Vec<String>) {
    for service in state.services() {
        let mut live: BTreeMap<Slot, Vec<Version>> = BTreeMap::new();
        let moving = service.rebalancing.task_move.map(|it| it.new);
        for task in state
            .tasks_of(service.id)
            .filter(|it| it.is_live() && Some(it.id) != moving)
        {
            live.entry(task.slot).or_default().push(task.template);
            let is_per_node = match task.slot {
                Slot::Replica(_) => false,
                Slot::Node(_) => true,
            };
            if is_per_node != service.spec.mode.is_per_node() {
                found.push(format!(
                    "the slot of task {} does not match the service mode",
                    task.id
                ));
            }
        }
        for (slot, mut templates) in live {
            let count = templates.len();
            templates.sort();
            templates.dedup();
            if count > 2 || templates.len() < count {
                found.push(format!(
                    "{count} live tasks in slot {slot} of {}",
                    service.spec.name
                ));
            }
        }
    }
}

/// Active services reference only existing configs and secrets.
fn config_refs(state: &State, found: &mut Vec<String>) {
    for service in state.active_services() {
        for config_ref in &service.spec.task.container.config_refs {
            if state.config(config_ref.file).is_none() {
                let kind = config_ref.kind;
                let name = &config_ref.name;
                found.push(format!("{}: {kind} {name} is missing", service.spec.name));
            }
        }
    }
}

/// Active services are attached only to existing networks. Subnets of two networks do not overlap,
/// unless both are versions of one stack network.
fn networks(state: &State, found: &mut Vec<String>) {
    for service in state.active_services() {
        if let Err(conflict) = state.check_networks(&service.spec) {
            found.push(format!("{}: {conflict}", service.spec.name));
        }
    }
    for network in state.networks() {
        let others = state.networks().filter(|it| it.id < network.id);
        for other in others.filter(|it| it.spec.name != network.spec.name) {
            if network
                .spec
                .subnets()
                .any(|a| other.spec.subnets().any(|b| a.overlaps(b)))
            {
                found.push(format!(
                    "{} and {} overlap",
                    network.spec.name, other.spec.name
                ));
            }
        }
    }
}

/// Allocated subnets do not overlap, and neither do the blocks of a network: one block for the
/// virtual IPs, the others for one node each.
fn blocks(state: &State, found: &mut Vec<String>) {
    let mut subnets: Vec<Subnet> = Vec::new();
    for network in state.networks() {
        let Some(allocation) = state.allocation(network.id) else {
            continue;
        };
        let name = &network.spec.name;
        if let Some(other) = subnets.iter().find(|it| it.overlaps(allocation.subnet)) {
            found.push(format!(
                "subnet {} of {name} overlaps with {other} of another network",
                allocation.subnet
            ));
        }
        subnets.push(allocation.subnet);
        let blocks: Vec<Subnet> = allocation.blocks.keys().copied().collect();
        let all = blocks
            .iter()
            .chain([&allocation.virtual_ips])
            .copied()
            .collect::<Vec<_>>();
        for (at, block) in blocks.iter().enumerate() {
            if !allocation.range.covers(*block)
                || all[at + 1..].iter().any(|it| it.overlaps(*block))
            {
                found.push(format!(
                    "block {block} of {name} overlaps with another block or leaves the range"
                ));
            }
        }
    }
}

/// Addresses are unique on a network, and a task's address lies in its range.
fn addresses(state: &State, found: &mut Vec<String>) {
    let mut holders: BTreeMap<(NetworkId, IpAddr), String> = BTreeMap::new();
    let mut hold = |network: NetworkId, address: IpAddr, holder: String| {
        if let Some(other) = holders.insert((network, address), holder.clone()) {
            found.push(format!(
                "{address} is assigned to both {holder} and {other}"
            ));
        }
    };
    for service in state.services() {
        for (network, address) in &service.endpoint.virtual_ips {
            hold(*network, *address, service.spec.name.to_string());
        }
    }
    let has_not_ended = |it: &&std::sync::Arc<Task>| !it.status.state.is_terminal();
    let mut of_named_containers = BTreeSet::new();
    for task in state.tasks().filter(has_not_ended) {
        let service = state.service(task.service);
        let is_named = service.is_some_and(|it| it.spec.task.container.name.is_some());

        // A replacement task has the same fixed address while the previous task is still stopping.
        let own = task
            .addresses
            .iter()
            .filter(|(network, _)| !state.is_fixed(task.id, **network));
        for (network, address) in own {
            // So has that of a named container on the same node.
            let held = (task.service, task.placement.node(), *network, *address);
            if is_named && !of_named_containers.insert(held) {
                continue;
            }
            hold(*network, *address, task.id.to_string());
        }
    }
    for task in state.tasks().filter(has_not_ended) {
        let Some(node) = task.placement.node().filter(|it| state.node(*it).is_some()) else {
            continue;
        };
        for (network, address) in &task.addresses {
            let Some(allocation) = state.allocation(*network) else {
                continue;
            };
            if !allocation.range.contains(*address) && !state.is_fixed(task.id, *network) {
                found.push(format!(
                    "{address} of {} on {node} is not in the range of its network",
                    task.id
                ));
            }
        }
    }
}

fn ports(state: &State, found: &mut Vec<String>) {
    let mut owners = BTreeMap::new();
    for service in state.active_services() {
        for (number, port) in service.ingress_ports() {
            let name = &service.spec.name;
            match owners.insert((number, port.protocol), name) {
                Some(other) if other != name => {
                    found.push(format!(
                        "port {number} is published by both {name} and {other}"
                    ));
                }
                Some(_) | None => {}
            }
        }
    }
}
