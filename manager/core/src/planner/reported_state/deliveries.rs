//! The receivers that do not accept the leader's alerts or heartbeats.

use super::ReportedState;
use crate::state::State;
use common::cluster::alert::ReceiverKind;
use common::{Name, Timestamp};

/// The failed deliveries to a receiver since its last good one.
#[derive(Debug, Clone)]
pub struct DeliveryFailure {
    /// Why the last one has failed.
    pub text: String,
    pub since: Timestamp,
}

impl ReportedState {
    pub fn set_delivery(&mut self, receiver: Name, failure: Option<String>, now: Timestamp) {
        let previous = self.delivery_failures.remove(&receiver);

        if let Some(text) = failure {
            let since = previous.map_or(now, |it| it.since);
            self.delivery_failures
                .insert(receiver, DeliveryFailure { text, since });
        }
    }

    pub fn delivery_failure(&self, state: &State, receiver: &Name) -> Option<&DeliveryFailure> {
        let alerts = state.alerts();
        let is_heartbeat = alerts.receivers.get(receiver)?.kind == ReceiverKind::Heartbeat;

        // If nothing is pending, the failure is that of a removed receiver with the same name.
        if !is_heartbeat && alerts.pending(receiver).next().is_none() {
            return None;
        }
        self.delivery_failures.get(receiver)
    }
}
