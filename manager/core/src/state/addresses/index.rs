//! Index of addresses: which service or task holds which address.

use super::tasks::fixed_addresses;
use crate::state::{Indexes, State};
use common::service::{Service, TaskSpec};
use common::{NetworkId, ServiceId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

type ByNetwork = BTreeMap<NetworkId, IpAddr>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressHolder {
    Service(ServiceId),
    Task(TaskId),
}

/// An index of which service or task holds which address. An address normally has one holder. That
/// of a named container, or a fixed one, may have two: a task that is stopping, and its
/// replacement that waits for the address.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AddressIndex(BTreeMap<NetworkId, Arc<BTreeSet<(IpAddr, AddressHolder)>>>);

impl AddressIndex {
    pub(crate) fn insert(&mut self, addresses: &ByNetwork, holder: AddressHolder) {
        for (network, address) in addresses {
            Arc::make_mut(self.0.entry(*network).or_default()).insert((*address, holder));
        }
    }

    pub(crate) fn remove(&mut self, addresses: &ByNetwork, holder: AddressHolder) {
        for (network, address) in addresses {
            let Some(allocated) = self.0.get_mut(network) else {
                continue;
            };
            Arc::make_mut(allocated).remove(&(*address, holder));
            if allocated.is_empty() {
                self.0.remove(network);
            }
        }
    }

    /// Addresses in use between `first` and `last`, both inclusive.
    pub(crate) fn in_range(
        &self,
        network: NetworkId,
        first: IpAddr,
        last: IpAddr,
    ) -> impl Iterator<Item = (IpAddr, AddressHolder)> {
        let from = (first, AddressHolder::Service(ServiceId(0)));
        let to = (last, AddressHolder::Task(TaskId(u64::MAX)));
        self.0
            .get(&network)
            .into_iter()
            .flat_map(move |it| it.range(from..=to))
            .copied()
    }

    pub(crate) fn all(&self, network: NetworkId) -> impl Iterator<Item = (IpAddr, AddressHolder)> {
        self.0
            .get(&network)
            .into_iter()
            .flat_map(|it| it.iter())
            .copied()
    }

    pub(crate) fn is_free(&self, network: NetworkId, address: IpAddr) -> bool {
        self.in_range(network, address, address).next().is_none()
    }
}

impl State {
    /// Indexes the service's virtual IPs and the fixed addresses of its tasks.
    pub(crate) fn index_addresses(&mut self, service: &Service) {
        let holder = AddressHolder::Service(service.id);
        self.indexes
            .allocated
            .insert(&service.endpoint.virtual_ips, holder);
        for spec in specs(service) {
            let fixed = fixed_addresses(spec).collect();
            self.indexes.requested.insert(&fixed, holder);
        }
    }

    pub(crate) fn unindex_addresses(&mut self, service: ServiceId) {
        let Some(service) = self.service(service).cloned() else {
            return;
        };
        let holder = AddressHolder::Service(service.id);
        self.indexes
            .allocated
            .remove(&service.endpoint.virtual_ips, holder);
        for spec in specs(&service) {
            let fixed = fixed_addresses(spec).collect();
            self.indexes.requested.remove(&fixed, holder);
        }
    }

    pub(crate) fn is_free(&self, network: NetworkId, address: IpAddr) -> bool {
        let Indexes {
            allocated,
            requested,
            ..
        } = &self.indexes;
        allocated.is_free(network, address) && requested.is_free(network, address)
    }
}

/// The service's current task spec, and previous ones to which it can roll back.
fn specs(service: &Service) -> impl Iterator<Item = &TaskSpec> {
    let previous = service.history.iter().map(|it| &*it.spec.task);
    previous
        .chain([&*service.spec.task])
        .filter(|it| !it.networks.is_empty())
}
