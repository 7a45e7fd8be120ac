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

/// What must change in the kernel's network configuration to reach the desired state.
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

/// What must happen to a VXLAN device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TunnelChange {
    /// Replaces an existing device.
    Create(TunnelDevice),
    Remove,
}

/// The entries to add to a set, and those to remove from it.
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
            put: only_in(desired, actual),
            remove: only_in(actual, desired),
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
        let sysctls = changed_sysctls(remaining, &desired.setup);
        let entries = Edits {
            put: only_in(&desired.setup.entries, &remaining.entries),
            remove: only_in(&self.applied.setup.entries, &desired.setup.entries),
        };

        let frontends = self.changed_frontends(desired);
        let elements = Edits::between(&self.applied.setup.elements, &desired.setup.elements);

        let mut stale_connections = self.connections_to_lost_tasks(desired);
        stale_connections.extend(self.connections_of_frontends(desired, &frontends));
        stale_connections.extend(flows_to_restricted_ports(&elements));

        Changes {
            tunnels,
            sysctls,
            entries,
            elements,
            frontends,
            stale_connections,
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
        let empty = BalancingTable::default();
        let mut changed = BTreeMap::new();

        for (frontend, targets) in &desired.frontends {
            // Most frontends are unchanged, and this comparison is cheaper than a new table.
            if self.applied.frontends.get(frontend) == Some(targets) {
                continue;
            }

            let old = self.frontends.get(frontend).unwrap_or(&empty);
            let new = old.rebalanced(targets);
            if new != *old {
                changed.insert(*frontend, new);
            }
        }

        for frontend in self.frontends.keys() {
            if !desired.frontends.contains_key(frontend) {
                changed.insert(*frontend, BalancingTable::default());
            }
        }
        changed
    }

    /// Returns the connections to tasks that are gone, or whose node has stopped responding.
    fn connections_to_lost_tasks(
        &self,
        desired: &DesiredNetworkState,
    ) -> BTreeSet<StaleConnections> {
        let mut stale = BTreeSet::new();
        for address in self.applied.reachable.difference(&desired.reachable) {
            stale.insert(StaleConnections::To(*address));
        }

        // An unresponsive node may recover, so its established connections stay.
        for address in self.applied.responsive.difference(&desired.responsive) {
            if desired.reachable.contains(address) {
                stale.insert(StaleConnections::Unanswered(*address));
                stale.insert(StaleConnections::Datagrams(*address));
            }
        }
        stale
    }

    /// Returns the connections that the new tables of these frontends would route differently.
    fn connections_of_frontends(
        &self,
        desired: &DesiredNetworkState,
        frontends: &BTreeMap<Frontend, BalancingTable>,
    ) -> BTreeSet<StaleConnections> {
        let mut stale = BTreeSet::new();
        for (frontend, new) in frontends {
            let Some(old) = self.frontends.get(frontend) else {
                if let Frontend::Port(protocol, port) = frontend {
                    stale.insert(StaleConnections::Untranslated(*protocol, *port));
                }
                continue;
            };

            for removed in old.targets().difference(&new.targets()) {
                if desired.responsive.contains(&removed.address) {
                    stale.insert(StaleConnections::Withdrawn(removed.address));
                }
            }
        }
        stale
    }

    /// Records that the kernel has applied these changes.
    pub fn record(&mut self, changes: Changes, desired: DesiredNetworkState) {
        self.applied = desired;
        for (frontend, slots) in changes.frontends {
            if slots.is_empty() {
                self.frontends.remove(&frontend);
            } else {
                self.frontends.insert(frontend, slots);
            }
        }
    }
}

/// Returns the items of `set` that `other` does not have.
fn only_in<T: Ord + Clone>(set: &BTreeSet<T>, other: &BTreeSet<T>) -> Vec<T> {
    set.difference(other).cloned().collect()
}

fn changed_sysctls(actual: &NetworkSetup, desired: &NetworkSetup) -> BTreeMap<String, String> {
    desired
        .sysctls
        .iter()
        .filter(|(key, value)| actual.sysctls.get(*key) != Some(*value))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Returns the UDP flows to published ports that get a limit, or lose an allowed source.
fn flows_to_restricted_ports(elements: &Edits<Element>) -> Vec<StaleConnections> {
    let mut stale = Vec::new();
    for added in &elements.put {
        if let Element::LimitedPort(Protocol::Udp, port) = added {
            stale.push(StaleConnections::DatagramsToPort(*port));
        }
    }

    for removed in &elements.remove {
        if let Element::AllowedSource(Protocol::Udp, port, _) = removed {
            stale.push(StaleConnections::DatagramsToPort(*port));
        }
    }
    stale
}
