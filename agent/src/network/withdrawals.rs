//! Removes this node's ended tasks from the load balancing of all nodes.

use super::peers::Peers;
use crate::waiting::Running;
use agent_core::network::draining::{self, Drain};
use agent_core::network::{LocalView, plan::ipv4};
use common::{TaskId, network::map::MappedTask};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The time in which a connection arrives that was routed to a task just before its withdrawal.
const ARRIVAL_TIME: Duration = Duration::from_millis(100);
const REQUESTS_CHECK_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Withdrawals {
    peers: Peers,
    /// Each returns its tasks when all nodes have removed them from load balancing.
    running: Running<Vec<TaskId>>,
    /// The tasks of all withdrawals, finished ones included.
    withdrawing: BTreeSet<TaskId>,
    /// This node's tasks that are or were in load balancing: they may still get new connections.
    balanced: BTreeSet<TaskId>,
    /// The ended tasks that are no longer in the load balancing of any node.
    withdrawn: watch::Sender<BTreeSet<TaskId>>,
}

impl Withdrawals {
    pub(super) fn new(peers: Peers, withdrawn: watch::Sender<BTreeSet<TaskId>>) -> Withdrawals {
        Withdrawals {
            peers,
            running: Running::default(),
            withdrawing: BTreeSet::new(),
            balanced: BTreeSet::new(),
            withdrawn,
        }
    }

    /// Asks all nodes to remove the tasks that have ended since the last call.
    pub(super) fn withdraw_ended(&mut self, ended: &BTreeSet<TaskId>, view: &LocalView) {
        self.update_balanced(view);

        let balanced = &self.balanced;
        let is_new = |it: &&TaskId| balanced.contains(it) && !self.withdrawing.contains(it);
        let new: Vec<TaskId> = ended.iter().filter(is_new).copied().collect();

        self.withdrawing
            .retain(|it| balanced.contains(it) && ended.contains(it));
        self.withdrawn.send_modify(|withdrawn| {
            withdrawn.retain(|it| ended.contains(it));
            // These were never in load balancing.
            withdrawn.extend(ended.difference(balanced));
        });

        if !new.is_empty() {
            self.withdraw(new, view);
        }
    }

    fn withdraw(&mut self, tasks: Vec<TaskId>, view: &LocalView) {
        self.withdrawing.extend(&tasks);

        let peers = self.peers.clone();
        let addresses = addresses(view, &tasks);
        let drains = draining::drains(view, &tasks);
        self.running.push(async move {
            peers.remove_from_load_balancing(tasks.clone()).await;
            tokio::time::sleep(ARRIVAL_TIME).await;
            wait_until_closed(drains).await;

            for address in addresses {
                if let Err(error) = overlay::forget_closed_connections(address).await {
                    tracing::debug!(%error, "cannot forget the closed connections of a task");
                }
            }
            tasks
        });
    }

    /// Adds this node's tasks that are in load balancing, and drops those that have left the map.
    fn update_balanced(&mut self, view: &LocalView) {
        let tasks = view.map.services.values().flat_map(|it| &it.tasks);
        let own = tasks.filter(|it| it.node == view.own);
        let is_balanced = |it: &&MappedTask| it.serves || self.balanced.contains(&it.id);
        self.balanced = own.filter(is_balanced).map(|it| it.id).collect();
    }

    /// Waits until a withdrawal has finished, and publishes its tasks.
    pub(super) async fn next(&mut self) {
        let tasks = self.running.next().await;
        self.withdrawn.send_modify(|it| it.extend(tasks));
    }
}

/// The kernel knows all connections, so no proxy has to report its requests.
async fn wait_until_closed(drains: Vec<Drain>) {
    let started_at = Instant::now();

    for drain in drains {
        while started_at.elapsed() < drain.limit
            && overlay::has_open_connections(&drain).await.unwrap_or(false)
        {
            tokio::time::sleep(REQUESTS_CHECK_EVERY).await;
        }
    }
}

fn addresses(view: &LocalView, tasks: &[TaskId]) -> Vec<Ipv4Addr> {
    let mapped = view.map.services.values().flat_map(|it| &it.tasks);
    let addresses = mapped
        .filter(|it| tasks.contains(&it.id))
        .flat_map(|it| it.addresses.values());
    addresses.copied().filter_map(ipv4).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::peers;
    use common::NodeId;
    use common::network::map::{MappedService, NetworkMap};
    use common::task::Slot;
    use futures_util::FutureExt;
    use runtime::supervisor::Scope;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    const BALANCED: TaskId = TaskId(1);
    const OTHER: TaskId = TaskId(2);

    fn view() -> LocalView {
        let task = |id, serves| {
            let slot = Slot::Replica(1);
            let node = NodeId(1);
            let addresses = BTreeMap::new();
            MappedTask {
                id,
                slot,
                node,
                serves,
                addresses,
            }
        };
        let service = MappedService {
            name: "web".parse().unwrap(),
            endpoints: BTreeMap::new(),
            ports: Vec::new(),
            routes: Vec::new(),
            listening_ports: None,
            name_servers: Vec::new(),
            tasks: vec![task(BALANCED, true), task(OTHER, false)],
        };
        let services = [(common::ServiceId(1), Arc::new(service))].into();
        let map = NetworkMap {
            services,
            ..NetworkMap::default()
        };
        LocalView {
            own: NodeId(1),
            map,
            ..LocalView::default()
        }
    }

    #[tokio::test]
    async fn ended_tasks_are_withdrawn_once() {
        let scope = Scope::root("test");
        let view = view();
        let map = watch::Sender::new(Arc::new(view.map.clone()));
        let peers = peers::start(&scope, view.own, 0, map.subscribe());
        let withdrawn = watch::Sender::new(BTreeSet::new());
        let mut withdrawals = Withdrawals::new(peers, withdrawn.clone());
        let ended = BTreeSet::from([BALANCED, OTHER]);
        for _ in 0..2 {
            withdrawals.withdraw_ended(&ended, &view);
            assert_eq!(
                *withdrawn.borrow(),
                [OTHER].into(),
                "the others still route to the task"
            );
        }
        withdrawals.next().await;
        assert_eq!(*withdrawn.borrow(), ended);
        withdrawals.withdraw_ended(&ended, &view);
        assert!(withdrawals.next().now_or_never().is_none());
        withdrawals.withdraw_ended(&BTreeSet::new(), &LocalView::default());
        assert!(withdrawn.borrow().is_empty());
    }
}
