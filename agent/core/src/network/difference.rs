//! Computes the changes from the kernel's actual state to the desired state.

use super::balancing::BalancingTable;
use super::kernel_state::{
    ActualNetworkState, Element, Frontend, NetworkSetup, RouteEntry, TunnelDevice,
};
use super::plan::DesiredNetworkState;
use super::tunnel::Tunnel;
use common::network::Protocol;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    pub tunnels: BTreeMap<Tunnel, TunnelChange>,
    pub sysctls: BTreeMap<String, String>,
    pub entries: Edits<RouteEntry>,
    pub elements: Edits<Element>,
    /// New tables. A frontend whose table has no target is removed.
    pub frontends: BTreeMap<Frontend, BalancingTable>,
    pub stale_connections: BTreeSet<StaleConnections>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TunnelChange {
    /// Replaces an existing device.
    Create(TunnelDevice),
    Remove,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edits<T> {
    pub put: Vec<T>,
    pub remove: Vec<T>,
}

/// Conntrack entries to delete, so that the next packet is routed again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StaleConnections {
    /// All connections to an address.
    To(Ipv4Addr),
    /// Connections to an address without a reply yet. Established ones continue.
    Unanswered(Ipv4Addr),
    /// Like `Unanswered`, for a task that has left load balancing. It may be answering right now,
    /// so this has to wait a moment.
    Withdrawn(Ipv4Addr),
    /// UDP flows to an address: a sender may not notice that it gets no replies.
    Datagrams(Ipv4Addr),
    /// UDP flows to a published port that began before it had a target. The entry stays alive while
    /// the sender continues.
    Untranslated(Protocol, u16),
    /// All UDP flows to a published port that fewer clients may use now. They never end otherwise.
    DatagramsToPort(u16),
}

impl<T> Default for Edits<T> {
    fn default() -> Self {
        Edits {
            put: Vec::new(),
            remove: Vec::new(),
        }
    }
}

impl<T: Ord + Clone> Edits<T> {
    fn between(actual: &BTreeSet<T>, desired: &BTreeSet<T>) -> Edits<T> {
        Edits {
            put: desired.difference(actual).cloned().collect(),
            remove: actual.difference(desired).cloned().collect(),
        }
    }
}

impl ActualNetworkState {
    pub fn changes_to(&self, desired: &DesiredNetworkState) -> Changes {
        let tunnels = self.tunnel_changes(desired);

        // The kernel removes sysctls and routes together with their device.
        let nothing = NetworkSetup::default();
        let remaining = if tunnels.is_empty() {
            &self.applied.setup
        } else {
            &nothing
        };
        let sysctls = desired.setup.sysctls.iter();
        let sysctls = sysctls.filter(|(key, value)| remaining.sysctls.get(*key) != Some(*value));
        let entries = Edits {
            remove: Edits::between(&self.applied.setup.entries, &desired.setup.entries).remove,
            ..Edits::between(&remaining.entries, &desired.setup.entries)
        };

        let frontends = self.changed_frontends(desired);
        let elements = Edits::between(&self.applied.setup.elements, &desired.setup.elements);
        let mut stale_connections = self.stale_connections(desired, &frontends);
        stale_connections
            .extend(restricted_udp_ports(&elements).map(StaleConnections::DatagramsToPort));
        Changes {
            tunnels,
            sysctls: sysctls
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
            entries,
            elements,
            stale_connections,
            frontends,
        }
    }

    fn tunnel_changes(&self, desired: &DesiredNetworkState) -> BTreeMap<Tunnel, TunnelChange> {
        let mut changes = BTreeMap::new();
        for tunnel in Tunnel::ALL {
            let device = desired.setup.tunnels.get(&tunnel);
            if self.applied.setup.tunnels.get(&tunnel) == device {
                continue;
            }

            let change = match device {
                Some(device) => TunnelChange::Create(*device),
                None => TunnelChange::Remove,
            };
            changes.insert(tunnel, change);
        }
        changes
    }

    fn changed_frontends(
        &self,
        desired: &DesiredNetworkState,
    ) -> BTreeMap<Frontend, BalancingTable> {
        let none = BalancingTable::default();
        let is_sticky = |setup: &NetworkSetup, frontend: &Frontend| {
            setup.elements.contains(&Element::Sticky(*frontend))
        };

        // Most frontends are unchanged, and this comparison is cheap.
        let changed = desired.frontends.iter().filter(|(frontend, targets)| {
            self.applied.frontends.get(frontend) != Some(*targets)
                || is_sticky(&self.applied.setup, frontend) != is_sticky(&desired.setup, frontend)
        });
        let updated = changed.filter_map(|(frontend, targets)| {
            let old = self.frontends.get(frontend).unwrap_or(&none);
            let new = if is_sticky(&desired.setup, frontend) {
                BalancingTable::sticky(targets)
            } else {
                old.rebalanced(targets)
            };
            (new != *old).then_some((*frontend, new))
        });

        let gone = self
            .frontends
            .keys()
            .filter(|it| !desired.frontends.contains_key(it));
        updated
            .chain(gone.map(|it| (*it, BalancingTable::default())))
            .collect()
    }

    fn stale_connections(
        &self,
        desired: &DesiredNetworkState,
        frontends: &BTreeMap<Frontend, BalancingTable>,
    ) -> BTreeSet<StaleConnections> {
        let gone = self.applied.reachable.difference(&desired.reachable);
        let mut stale: BTreeSet<StaleConnections> =
            gone.map(|it| StaleConnections::To(*it)).collect();

        // An unresponsive node may recover: established connections stay.
        let unresponsive = self.applied.responsive.difference(&desired.responsive);
        let unresponsive = unresponsive.filter(|it| desired.reachable.contains(it));
        stale.extend(unresponsive.flat_map(|it| {
            [
                StaleConnections::Unanswered(*it),
                StaleConnections::Datagrams(*it),
            ]
        }));

        for (frontend, new) in frontends {
            let Some(old) = self.frontends.get(frontend) else {
                if let Frontend::Port(protocol, port) = frontend {
                    stale.insert(StaleConnections::Untranslated(*protocol, *port));
                }
                continue;
            };

            let left = &old.targets() - &new.targets();
            let left = left
                .iter()
                .filter(|it| desired.responsive.contains(&it.address));
            stale.extend(left.map(|it| StaleConnections::Withdrawn(it.address)));
        }
        stale
    }

    /// Records that the kernel has applied these changes.
    pub fn record(&mut self, changes: Changes, desired: DesiredNetworkState) {
        self.applied = desired;
        for (frontend, slots) in changes.frontends {
            if slots.iter().flatten().next().is_some() {
                self.frontends.insert(frontend, slots);
            } else {
                self.frontends.remove(&frontend);
            }
        }
    }
}

/// Published ports that get a limit, or lose an allowed source.
fn restricted_udp_ports(elements: &Edits<Element>) -> impl Iterator<Item = u16> {
    let limited = elements.put.iter().filter_map(|it| {
        let Element::LimitedPort(Protocol::Udp, port) = it else {
            return None;
        };
        Some(*port)
    });
    let narrowed = elements.remove.iter().filter_map(|it| {
        let Element::AllowedSource(Protocol::Udp, port, _) = it else {
            return None;
        };
        Some(*port)
    });
    limited.chain(narrowed)
}
