//! Delivers the pending notifications to each receiver in their order, until it accepts them.

use super::error::DeliveryError;
use super::{http, smtp};
use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use common::cluster::alert::{Notification, Receiver, ReceiverKind};
use common::time::backoff;
use common::{ClusterId, Name};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use manager_core::leader::Input;
use manager_core::state::State;
use manager_core::state::alerts::AlertChange;
use manager_core::state::change::Change;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use url::Url;

const SEND_LIMIT: Duration = Duration::from_secs(15);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// Passes the result of a delivery to the leader loop, for `skep status` and `skep alert ls`.
pub(super) async fn report(leader: &LeaderHandle, receiver: &Name, error: Option<&DeliveryError>) {
    let input = Input::DeliveryEnded {
        receiver: receiver.clone(),
        failure: error.map(ToString::to_string),
    };

    // If that loop has stopped, the deliveries end too.
    drop(leader.send(input).await);
}

/// Runs one loop for each receiver, so that an unreachable one does not delay the others.
pub(super) async fn run(cluster: &ClusterHandle, leader: &LeaderHandle) {
    let mut states = cluster.states();
    let mut loops = FuturesUnordered::new();
    let mut started = BTreeSet::new();

    loop {
        tokio::select! {
            Some(name) = next_new_receiver(&mut states, &started) => {
                started.insert(name.clone());
                loops.push(deliver_to(cluster, name, leader));
            }
            Some(name) = loops.next() => {
                started.remove(&name);
            }
            else => return,
        }
    }
}

/// Waits for a receiver that has no loop yet. Returns `None` if the manager has stopped.
async fn next_new_receiver(
    states: &mut watch::Receiver<Arc<State>>,
    started: &BTreeSet<Name>,
) -> Option<Name> {
    let find_new = |state: &State| {
        let mut names = state.alerts().receivers.keys();
        names.find(|it| !started.contains(*it)).cloned()
    };

    let state = states.wait_for(|it| find_new(it).is_some()).await.ok()?;
    find_new(&state)
}

/// Returns the name when the receiver has been removed.
async fn deliver_to(cluster: &ClusterHandle, name: Name, leader: &LeaderHandle) -> Name {
    let mut states = cluster.states();
    let mut failed_attempts = 0_u32;
    let mut sent = None;

    let exists = |it: &State| it.alerts().receivers.contains_key(&name);
    let is_due = |it: &Arc<State>| !exists(it) || it.alerts().pending(&name).next().is_some();

    while states.wait_for(is_due).await.is_ok_and(|it| exists(&it)) {
        let result = deliver_next(cluster, &name, &mut sent).await;
        report(leader, &name, result.as_ref().err()).await;

        match result {
            Ok(()) => failed_attempts = 0,
            Err(error) => {
                tracing::warn!(receiver = %name, %error, "cannot deliver an alert; trying again");

                let delay = backoff::doubled(RETRY_DELAY_MIN, RETRY_DELAY_MAX, failed_attempts);
                tokio::time::sleep(delay).await;
                failed_attempts = failed_attempts.saturating_add(1);
            }
        }
    }

    report(leader, &name, None).await;
    name
}

/// Sends the oldest pending notification, and commits that it is delivered.
///
/// `sent` is the number of the last notification that the receiver has accepted. If only the commit
/// has failed, the notification is not sent twice.
async fn deliver_next(
    cluster: &ClusterHandle,
    name: &Name,
    sent: &mut Option<u64>,
) -> Result<(), DeliveryError> {
    // A leader that was cut off must not send what the next leader sends too.
    if !cluster.raft_node().is_confirmed_leader() {
        return Err(DeliveryError::NoQuorum);
    }

    let state = cluster.state();
    let Some(record) = state.cluster() else {
        return Ok(());
    };
    let Some(receiver) = state.alerts().receivers.get(name) else {
        return Ok(());
    };
    let Some(next) = state.alerts().pending(name).next() else {
        return Ok(());
    };

    if *sent != Some(next.number) {
        send(receiver, record.id, next).await?;
        *sent = Some(next.number);
    }

    let delivered = AlertChange::Delivered {
        number: next.number,
        receiver: name.clone(),
    };
    Ok(cluster.commit(vec![Change::Alert(delivered)]).await?)
}

pub(super) async fn send(
    receiver: &Receiver,
    cluster: ClusterId,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    let url = url_of(receiver)?;
    let id = format!("{cluster}-{}", notification.number);

    let sending = async {
        let format = match receiver.kind {
            ReceiverKind::Email => return smtp::send(&url, &id, notification).await,
            ReceiverKind::Heartbeat => return http::get(&url).await,
            ReceiverKind::Ntfy => http::Format::Ntfy,
            ReceiverKind::Gotify => http::Format::Gotify,
            ReceiverKind::Webhook => http::Format::Webhook,
        };
        http::send(format, &url, &id, notification).await
    };
    within_limit(sending).await
}

pub(super) async fn send_heartbeat(receiver: &Receiver) -> Result<(), DeliveryError> {
    within_limit(http::get(&url_of(receiver)?)).await
}

fn url_of(receiver: &Receiver) -> Result<Url, DeliveryError> {
    Ok(Url::parse(&String::from_utf8_lossy(receiver.url.reveal()))?)
}

async fn within_limit(
    sending: impl Future<Output = Result<(), DeliveryError>>,
) -> Result<(), DeliveryError> {
    match tokio::time::timeout(SEND_LIMIT, Box::pin(sending)).await {
        Ok(result) => result,
        Err(_) => Err(DeliveryError::NoAnswer { limit: SEND_LIMIT }),
    }
}
