//! IP address management (IPAM): subnets for networks, addresses for nodes, services and tasks.
//!
//! `apply` allocates addresses. Every manager must choose the same addresses for the same log,
//! whatever its version. So a new allocation rule needs a new feature level.

mod allocation;
mod error;
pub(crate) mod index;
pub(crate) mod ingress;
mod nodes;
mod services;
mod subnets;
mod tasks;

pub use allocation::NetworkAllocation;
pub use error::AllocationError;
pub use subnets::overlay_node_subnet;
pub(crate) use tasks::fixed_addresses;

use crate::state::State;
use crate::state::shared_map::SharedMap;
use common::network::{Network, Subnet};
use common::{NetworkId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Allocated subnets and node numbers. Tasks and services store their own addresses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Addresses {
    pub(crate) networks: BTreeMap<NetworkId, Arc<NetworkAllocation>>,
    /// Each node's number determines its overlay address.
    pub(crate) numbers: SharedMap<NodeId, u16>,
    /// Last allocated node number and subnet. Allocation continues after them, so a freed value is
    /// reused as late as possible.
    pub(crate) last_number: u16,
    pub(crate) last_subnet: u32,
}

type Allocated<T> = Result<T, AllocationError>;

impl State {
    /// The network's subnet and how it is divided. Every existing network has one.
    pub fn allocation(&self, network: NetworkId) -> Option<&Arc<NetworkAllocation>> {
        self.tables.addresses.networks.get(&network)
    }

    /// All subnets of a network: allocated and requested ones.
    pub(crate) fn subnets_of(&self, network: &Network) -> Vec<Subnet> {
        let allocated = self.allocation(network.id).map(|it| it.subnet);
        let requested = network.spec.subnets().filter(|it| Some(*it) != allocated);
        allocated.into_iter().chain(requested).collect()
    }

    fn allocation_or_error(&self, id: NetworkId) -> Allocated<&NetworkAllocation> {
        match self.allocation(id) {
            Some(allocation) => Ok(allocation),
            None => Err(AllocationError::NoSubnet {
                network: self.network_name(id),
            }),
        }
    }

    fn network_name(&self, id: NetworkId) -> String {
        self.network(id)
            .map_or_else(|| id.to_string(), |it| it.spec.name.to_string())
    }
}
