//! Fires, resolves and delivers alerts while this manager leads.
//! `manager_core::features::alert_monitor` decides.

pub(crate) mod delivery;
mod smtp;

use crate::cluster::leader::LeaderHandle;
use crate::manager::Manager;
use common::Name;
use common::time::backoff;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use manager_core::features::alert_monitor::AlertMonitor;
use manager_core::state::State;
use manager_core::state::alerts::AlertChange;
use manager_core::state::change::Change;
use manager_core::status::{self, ClusterView};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const CHECK_PERIOD: Duration = Duration::from_secs(2);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// Why the last delivery to a receiver has failed.
pub(crate) type Failures = watch::Sender<BTreeMap<Name, String>>;

pub(crate) async fn run(manager: Manager, leader: LeaderHandle) {
    tokio::select! {
        () = monitor(&manager, &leader) => {}
        () = deliver(&manager) => {}
    }
}

/// Returns when the leader loop has stopped. Sleeps while there is no receiver.
async fn monitor(manager: &Manager, leader: &LeaderHandle) {
    let (mut monitor, mut states) = (AlertMonitor::default(), manager.feed().states());
    while states
        .wait_for(|it| !it.alerts().receivers.is_empty())
        .await
        .is_ok()
    {
        tokio::time::sleep(CHECK_PERIOD).await;
        let (state, now, quorum) = (manager.state(), manager.now(), manager.quorum());
        let decided = leader.query(move |leader| {
            let (reported, waiting) = (leader.reported(), leader.waiting());
            let view = ClusterView {
                state: &state,
                reported,
                waiting,
                now,
            };
            let changes = monitor.check(view, &status::problems(view, quorum));
            (monitor, changes)
        });
        let Ok((updated, changes)) = decided.await else {
            return;
        };
        monitor = updated;
        if let Err(error) = manager
            .commit(changes.into_iter().map(Change::Alert).collect())
            .await
        {
            tracing::warn!(error = error.message(), "cannot commit an alert");
        }
    }
}

/// Each receiver has its own loop, so that an unreachable one does not delay the others.
async fn deliver(manager: &Manager) {
    let (mut states, mut loops) = (manager.feed().states(), FuturesUnordered::new());
    let mut started = BTreeSet::new();
    loop {
        let is_new = |name: &Name| !started.contains(name);
        let new = async {
            let state = states
                .wait_for(|it| it.alerts().receivers.keys().any(is_new))
                .await
                .ok()?;
            state
                .alerts()
                .receivers
                .keys()
                .find(|it| is_new(it))
                .cloned()
        };
        tokio::select! {
            Some(name) = new => {
                started.insert(name.clone());
                loops.push(deliver_to(manager, name));
            }
            Some(name) = loops.next() => drop(started.remove(&name)),
            else => return,
        }
    }
}

/// Returns the name when the receiver has been removed.
async fn deliver_to(manager: &Manager, name: Name) -> Name {
    let mut states = manager.feed().states();
    let mut failures = 0_u32;
    let mut sent = None;
    let exists = |it: &State| it.alerts().receivers.contains_key(&name);
    let is_due = |it: &Arc<State>| !exists(it) || it.alerts().pending(&name).next().is_some();
    while states.wait_for(is_due).await.is_ok_and(|it| exists(&it)) {
        match deliver_next(manager, &name, &mut sent).await {
            Ok(()) => failures = 0,
            Err(error) => {
                tracing::warn!(receiver = %name, error, "cannot deliver an alert; trying again");
                manager
                    .delivery_failures
                    .send_modify(|it| drop(it.insert(name.clone(), error)));
                let delay = backoff::doubled(RETRY_DELAY_MIN, RETRY_DELAY_MAX, failures);
                tokio::time::sleep(delay).await;
                failures = failures.saturating_add(1);
            }
        }
    }
    name
}

/// `sent`: the last notification that the receiver has accepted. Its commit may have failed.
async fn deliver_next(
    manager: &Manager,
    name: &Name,
    sent: &mut Option<u64>,
) -> Result<(), String> {
    let commit = async |changes| {
        manager
            .commit(changes)
            .await
            .map_err(|it| it.message().to_owned())
    };
    // A leader that was cut off must not send what the next leader sends too.
    if !manager.raft_node().is_confirmed_leader() {
        return Err("the leader has no quorum".to_owned());
    }
    let state = manager.state();
    let (alerts, Some(cluster)) = (state.alerts(), state.cluster()) else {
        return Ok(());
    };
    let Some((next, receiver)) = alerts.pending(name).next().zip(alerts.receivers.get(name)) else {
        return Ok(());
    };
    if *sent != Some(next.number) {
        delivery::send(receiver, cluster.id, next).await?;
        *sent = Some(next.number);
    }
    let delivered = AlertChange::Delivered {
        number: next.number,
        receiver: name.clone(),
    };
    commit(vec![Change::Alert(delivered)]).await
}
