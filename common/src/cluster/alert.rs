//! The notifications about problems, and their receivers.

use crate::secret::Secret;
use crate::{Name, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Where alerts are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    pub kind: ReceiverKind,
    /// The URL is a secret, because it can contain a password or a token.
    pub url: Secret,
    /// The part of the URL that lists may show.
    pub host: String,
}

string_enum! {
    /// The service or protocol by which a receiver is notified.
    pub enum ReceiverKind {
        Ntfy = "ntfy",
        Webhook = "webhook",
        Gotify = "gotify",
        /// It gets no alerts. The leader requests its URL regularly, so that a service outside the
        /// cluster notices when that ends.
        Heartbeat = "heartbeat",
    }
}

impl ReceiverKind {
    /// Returns the name of a receiver that the user hasn't named.
    pub fn default_name(self) -> Name {
        self.as_str().parse().expect("each kind is a valid name")
    }
}

/// A message to the receivers of alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The number is unique in the cluster. A repeated delivery has the same number.
    pub number: u64,
    pub stamp: Stamp,
    pub status: AlertStatus,
    /// What the notification is about, such as `node-down`.
    pub cause: String,
    pub subject: String,
    pub text: String,
    pub command: String,
    /// The receivers that have not accepted it yet.
    pub pending: BTreeSet<Name>,
}

string_enum! {
    /// Whether a notification reports that a problem has begun or has ended, or only informs.
    pub enum AlertStatus {
        Firing = "firing",
        Resolved = "resolved",
        /// The notification is about something without an end: there is a newer image, or a user
        /// tests the receiver.
        Info = "info",
    }
}

impl Notification {
    /// Returns a title such as `[firing] node-down rasp2`.
    pub fn title(&self) -> String {
        let title = format!("[{}] {} {}", self.status, self.cause, self.subject);
        title.trim_end().to_owned()
    }

    pub fn body(&self) -> String {
        let body = format!("{}\n{}", self.text, self.command);
        body.trim_end().to_owned()
    }
}
