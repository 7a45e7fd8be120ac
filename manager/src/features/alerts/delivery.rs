//! Sends one notification or heartbeat, in the protocol of its receiver.

use super::error::DeliveryError;
use super::http;
use crate::cluster::ClusterHandle;
use common::cluster::alert::{Notification, Receiver, ReceiverKind};
use common::{ClusterId, Name};
use std::time::Duration;
use url::Url;

const SEND_LIMIT: Duration = Duration::from_secs(15);

/// Sends a notification, or without one a heartbeat. The error is shown in `skep status`.
pub(crate) async fn deliver(
    cluster: &ClusterHandle,
    name: &Name,
    receiver: &Receiver,
    notification: Option<&Notification>,
) -> Result<(), String> {
    let Some(notification) = notification else {
        return send_heartbeat(receiver).await.map_err(|it| it.to_string());
    };

    let sent = send_as_leader(cluster, receiver, notification).await;
    sent.map_err(|error| {
        tracing::warn!(receiver = %name, %error, "cannot deliver an alert; trying again");
        error.to_string()
    })
}

async fn send_as_leader(
    cluster: &ClusterHandle,
    receiver: &Receiver,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    // A leader that was cut off a moment ago must not send what the next leader sends too.
    if !cluster.raft_node().is_confirmed_leader() {
        return Err(DeliveryError::NoQuorum);
    }

    send(receiver, cluster.record()?.id, notification).await
}

async fn send_heartbeat(receiver: &Receiver) -> Result<(), DeliveryError> {
    within_limit(http::get(&url_of(receiver)?)).await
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
            ReceiverKind::Heartbeat => return http::get(&url).await,
            ReceiverKind::Ntfy => http::Format::Ntfy,
            ReceiverKind::Gotify => http::Format::Gotify,
            ReceiverKind::Webhook => http::Format::Webhook,
        };
        http::send(format, &url, &id, notification).await
    };
    within_limit(sending).await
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
