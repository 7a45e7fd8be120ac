//! Allocates task addresses from the address blocks of the task's node.
//!
//! Blocks keep the routing tables short. When all are assigned, a task borrows a single address
//! from the block of another node. So a network holds as many nodes as it has addresses.

use super::allocation::{NetworkAllocation, addresses_from};
use super::index::AddressHolder;
use super::{Allocated, AllocationError, State};
use crate::state::lookup;
use crate::state::networks::attachments;
use common::network::{Attachment, Subnet};
use common::service::{Service, TaskSpec};
use common::task::{DesiredState, Task};
use common::{NetworkId, NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The address that a task would get on one network.
struct FreeAddress {
    network: NetworkId,
    address: IpAddr,
    /// The block that the node must get first, if the address is not in one of its own.
    new_block: Option<Subnet>,
}

impl State {
    /// Whether the node has a free address for the task on each of the task's networks.
    pub(crate) fn check_addresses(&self, spec: &TaskSpec, node: NodeId) -> Allocated<()> {
        self.find_addresses(spec, node).map(|_| ())
    }

    /// Whether one of the task's networks is attachable. On other networks, any node can borrow any
    /// free address, so if one node has room for the task, all have.
    pub(crate) fn needs_own_block(&self, spec: &TaskSpec) -> bool {
        let mut networks = attachments(spec).filter_map(|(id, _)| self.network(id));
        networks.any(|it| it.spec.attachable)
    }

    pub(crate) fn allocate_addresses(
        &mut self,
        spec: &TaskSpec,
        node: NodeId,
    ) -> Allocated<BTreeMap<NetworkId, IpAddr>> {
        let found = self.find_addresses(spec, node)?;

        let mut addresses = BTreeMap::new();
        for free in found {
            if let Some(block) = free.new_block
                && let Some(allocation) = self.tables.addresses.networks.get_mut(&free.network)
            {
                Arc::make_mut(allocation).blocks.insert(block, node);
            }
            addresses.insert(free.network, free.address);
        }
        Ok(addresses)
    }

    /// Gives the task of a named container the addresses of the task before it, where possible.
    ///
    /// Docker Engine itself answers the queries for a container's name on its node, with the
    /// task's address instead of the virtual IP. Programs such as nginx look a name up only once.
    pub(crate) fn keep_previous_addresses(&self, task: &mut Task, spec: &TaskSpec) {
        let placed = self
            .tasks_of(task.service)
            .filter(|it| !it.addresses.is_empty());
        let Some(previous) = placed.max_by_key(|it| (it.created.at, it.id)) else {
            return;
        };

        for (network, attachment) in attachments(spec) {
            if let Some(&address) = previous.addresses.get(&network)
                && attachment.ipv4_address.is_none()
                && self.can_take_over(task, network, address)
            {
                task.addresses.insert(network, address);
            }
        }
    }

    /// An earlier task on the same node may still have the address: the new one starts after it.
    fn can_take_over(&self, task: &Task, network: NetworkId, address: IpAddr) -> bool {
        let is_predecessor = |id: TaskId| {
            self.task(id)
                .is_some_and(|it| it.service == task.service && it.placement == task.placement)
        };
        let mut holders = self.tasks_with_address(network, address).into_iter();

        self.is_assignable(network, address)
            && self.indexes.requested.is_free(network, address)
            && holders.all(is_predecessor)
    }

    /// Whether a task may get the address without asking for it.
    fn is_assignable(&self, network: NetworkId, address: IpAddr) -> bool {
        let is_attachable = self.network(network).is_some_and(|it| it.spec.attachable);

        self.allocation(network).is_some_and(|it| {
            let is_external = is_attachable && it.is_for_external_containers(address);
            it.is_for_tasks(address) && !is_external
        })
    }

    fn find_addresses(&self, spec: &TaskSpec, node: NodeId) -> Allocated<Vec<FreeAddress>> {
        attachments(spec)
            .map(|(id, it)| self.find_address(id, it, node))
            .collect()
    }

    fn find_address(
        &self,
        network: NetworkId,
        attachment: &Attachment,
        node: NodeId,
    ) -> Allocated<FreeAddress> {
        let allocation = self.allocation_or_error(network)?;
        if let Some(address) = attachment.ipv4_address {
            self.check_fixed(network, address)?;
            return Ok(FreeAddress {
                network,
                address,
                new_block: None,
            });
        }

        let is_attachable = self.network(network).is_some_and(|it| it.spec.attachable);
        let is_available = |address: &IpAddr| {
            let is_external = is_attachable && allocation.is_for_external_containers(*address);
            allocation.is_for_tasks(*address) && !is_external && self.is_free(network, *address)
        };
        let seed = self.version().0;
        let free = |block: Subnet| addresses_from(block, seed).find(is_available);

        let mut own = allocation.blocks.iter().filter(|(_, it)| **it == node);
        if let Some(address) = own.find_map(|(block, _)| free(*block)) {
            return Ok(FreeAddress {
                network,
                address,
                new_block: None,
            });
        }

        if let Some((block, address)) = free_block(allocation, free) {
            return Ok(FreeAddress {
                network,
                address,
                new_block: Some(block),
            });
        }

        // Without a block of its own, an engine would give any address to an external container.
        let may_borrow = !is_attachable || allocation.blocks.values().any(|it| *it == node);

        let mut of_other_nodes = addresses_from(allocation.range, seed.wrapping_add(node.0));
        match of_other_nodes.find(is_available).filter(|_| may_borrow) {
            Some(address) => Ok(FreeAddress {
                network,
                address,
                new_block: None,
            }),
            None => Err(AllocationError::NoFreeTaskAddress {
                network: self.network_name(network),
            }),
        }
    }

    /// Fails if a task cannot get this fixed address. Another task with the same fixed address is
    /// no conflict: the new task starts once it has stopped.
    fn check_fixed(&self, network: NetworkId, address: IpAddr) -> Allocated<()> {
        self.check_usable(network, address)?;
        for (_, holder) in self.indexes.allocated.in_range(network, address, address) {
            match holder {
                AddressHolder::Task(id) if self.is_fixed(id, network) => {}
                AddressHolder::Task(id) => {
                    let task = self.task(id).expect("indexes contain only existing tasks");
                    return Err(AllocationError::AssignedAutomatically {
                        address,
                        network: self.network_name(network),
                        service: lookup::service_name(self, task.service),
                        slot: task.slot,
                    });
                }
                AddressHolder::Service(id) => return Err(self.in_use(network, address, id)),
            }
        }
        Ok(())
    }

    fn in_use(&self, network: NetworkId, address: IpAddr, holder: ServiceId) -> AllocationError {
        AllocationError::AddressInUse {
            address,
            network: self.network_name(network),
            service: lookup::service_name(self, holder),
        }
    }

    fn check_usable(&self, network: NetworkId, address: IpAddr) -> Allocated<()> {
        let allocation = self.allocation_or_error(network)?;
        if allocation.is_for_tasks(address) {
            return Ok(());
        }
        Err(AllocationError::NotForTasks {
            address,
            network: self.network_name(network),
            subnet: allocation.subnet,
            virtual_ips: allocation.virtual_ips,
        })
    }

    /// Tasks by their fixed address. If several tasks have the same one, the task that runs or
    /// should run is returned.
    pub(crate) fn fixed_holders(&self, network: NetworkId) -> BTreeMap<IpAddr, &Arc<Task>> {
        // A task that is only prepared has no process yet, but a stopping task may still run.
        let rank = |it: &&Arc<Task>| (it.desired == DesiredState::Running, it.desired, it.id);
        let requested = self
            .indexes
            .requested
            .all(network)
            .map(|(address, _)| address);

        let with_holder = |address| {
            let ids = self.tasks_with_address(network, address);
            let tasks = ids.into_iter().filter_map(|it| self.task(it));
            Some((address, tasks.max_by_key(rank)?))
        };
        requested.filter_map(with_holder).collect()
    }

    /// Tasks on a network, sorted by address.
    pub fn tasks_on_network(
        &self,
        network: NetworkId,
    ) -> impl Iterator<Item = (&Arc<Task>, IpAddr)> {
        self.indexes
            .allocated
            .all(network)
            .filter_map(|(address, holder)| match holder {
                AddressHolder::Task(id) => Some((self.task(id)?, address)),
                AddressHolder::Service(_) => None,
            })
    }

    pub(crate) fn tasks_with_address(&self, network: NetworkId, address: IpAddr) -> Vec<TaskId> {
        let holders = self.indexes.allocated.in_range(network, address, address);
        let task = |(_, holder)| match holder {
            AddressHolder::Task(id) => Some(id),
            AddressHolder::Service(_) => None,
        };
        holders.filter_map(task).collect()
    }

    /// Whether the task's address on the network is fixed by the service's spec.
    pub fn is_fixed(&self, task: TaskId, network: NetworkId) -> bool {
        let spec = self.task(task).and_then(|it| self.task_spec(it));
        spec.is_some_and(|it| fixed_addresses(it).any(|(on, _)| on == network))
    }

    /// Fails if a fixed address is not assignable, or if another service requests the same one.
    pub(crate) fn check_fixed_addresses(&self, service: &Service) -> Allocated<()> {
        for (network, address) in fixed_addresses(&service.spec.task) {
            self.check_usable(network, address)?;

            let mut others = self.active_services().filter(|it| it.id != service.id);
            let is_same = |it: (NetworkId, IpAddr)| it == (network, address);
            if let Some(other) = others.find(|it| fixed_addresses(&it.spec.task).any(is_same)) {
                return Err(self.in_use(network, address, other.id));
            }
        }
        Ok(())
    }
}

/// Returns an unassigned block with a free address. First choice is one that was never assigned.
fn free_block(
    allocation: &NetworkAllocation,
    free: impl Fn(Subnet) -> Option<IpAddr>,
) -> Option<(Subnet, IpAddr)> {
    let last = allocation.blocks.keys().next_back().copied();
    let never_assigned = allocation.node_blocks().filter(|it| Some(*it) > last);
    let unassigned = allocation
        .node_blocks()
        .filter(|it| !allocation.blocks.contains_key(it));

    never_assigned
        .chain(unassigned)
        .find_map(|block| Some((block, free(block)?)))
}

/// Fixed addresses (`ipv4_address`) that the spec requests for its tasks.
pub(crate) fn fixed_addresses(spec: &TaskSpec) -> impl Iterator<Item = (NetworkId, IpAddr)> {
    attachments(spec).filter_map(|(id, it)| Some((id, it.ipv4_address?)))
}
