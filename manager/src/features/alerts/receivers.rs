//! Lists and tests the receivers of alerts, and checks their URLs.

use super::delivery;
use crate::cluster::{ClusterError, ClusterHandle};
use common::Name;
use common::cluster::alert::{AlertStatus, Notification, Receiver, ReceiverKind};
use common::secret::Secret;
use common::status::alert::ReceiverView;
use futures_util::future::join_all;
use manager_core::status::ClusterView;
use url::{Position, Url};

#[derive(Debug, thiserror::Error)]
#[error("expected a URL such as {example}")]
pub(crate) struct InvalidUrl {
    example: &'static str,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiverError {
    #[error("no such receiver: {name} (see `skep alert ls`)")]
    NotFound { name: String },
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

pub(crate) fn list(view: ClusterView<'_>) -> Vec<ReceiverView> {
    let state = view.state;
    let mut listed = Vec::new();
    for (name, receiver) in &state.alerts().receivers {
        let mut status = ReceiverView::of(name, receiver);
        let pending = state.alerts().pending(name).count();
        status.pending = u32::try_from(pending).unwrap_or(u32::MAX);

        let failure = view.reported.delivery_failure(state, name);
        status.failure = failure.map(|it| it.text.clone());
        listed.push(status);
    }
    listed
}

/// Sends a test notification to the named receivers, or to all if none is named.
pub(crate) async fn test(
    cluster: &ClusterHandle,
    names: &[String],
) -> Result<Vec<ReceiverView>, ReceiverError> {
    let state = cluster.state();
    let receivers = &state.alerts().receivers;
    for name in names {
        if !receivers.keys().any(|it| it.as_str() == name) {
            return Err(ReceiverError::NotFound { name: name.clone() });
        }
    }

    let cluster_id = cluster.record()?.id;
    let now = cluster.now();
    let notification = &Notification {
        // It must differ from all others, or the receiver may drop it.
        number: now.wall.0,
        stamp: now,
        status: AlertStatus::Info,
        cause: "test".to_owned(),
        subject: String::new(),
        text: "this receiver gets the alerts of the cluster".to_owned(),
        command: String::new(),
        pending: Default::default(),
    };

    let is_named = |name: &Name| names.is_empty() || names.iter().any(|it| it == name.as_str());
    let named = receivers.iter().filter(|(name, _)| is_named(name));
    let tests = named.map(|(name, receiver)| async move {
        let mut status = ReceiverView::of(name, receiver);
        if let Err(error) = delivery::send(receiver, cluster_id, notification).await {
            status.failure = Some(error.to_string());
        }
        status
    });
    Ok(join_all(tests).await)
}

/// Checks that the URL has all that its kind of receiver needs.
pub(crate) fn parse(kind: ReceiverKind, given: Secret) -> Result<Receiver, InvalidUrl> {
    match Url::parse(&String::from_utf8_lossy(given.reveal())) {
        Ok(url) if is_complete(kind, &url) => Ok(Receiver {
            kind,
            url: given,
            host: url[Position::BeforeHost..Position::AfterPort].to_owned(),
        }),
        Ok(_) | Err(_) => Err(InvalidUrl {
            example: example_url(kind),
        }),
    }
}

/// Whether the URL has all that is needed to send to this kind of receiver.
fn is_complete(kind: ReceiverKind, url: &Url) -> bool {
    if !url.has_host() {
        return false;
    }

    let is_http = matches!(url.scheme(), "http" | "https");
    match kind {
        ReceiverKind::Ntfy => is_http && url.path().len() > 1,
        ReceiverKind::Webhook | ReceiverKind::Heartbeat => is_http,
        ReceiverKind::Gotify => is_http && url.path().ends_with("/message"),
    }
}

fn example_url(kind: ReceiverKind) -> &'static str {
    match kind {
        ReceiverKind::Ntfy => "https://ntfy.sh/TOPIC",
        ReceiverKind::Webhook => "https://example.com/hook",
        ReceiverKind::Heartbeat => "https://hc-ping.com/UUID",
        ReceiverKind::Gotify => "https://HOST/message?token=TOKEN",
    }
}
