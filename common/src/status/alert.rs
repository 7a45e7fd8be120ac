//! The receivers of alerts, as shown to users.

use crate::Name;
use crate::cluster::alert::{Receiver, ReceiverKind};

/// A receiver without its URL, which can be secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceiverView {
    pub name: Name,
    pub kind: ReceiverKind,
    pub host: String,
    /// The number of notifications that wait for this receiver.
    pub pending: u32,
    /// Why the last delivery has failed.
    pub failure: Option<String>,
}

impl ReceiverView {
    pub fn of(name: &Name, receiver: &Receiver) -> ReceiverView {
        ReceiverView {
            name: name.clone(),
            kind: receiver.kind,
            host: receiver.host.clone(),
            pending: 0,
            failure: None,
        }
    }
}
