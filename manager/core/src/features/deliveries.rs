//! Decides what is sent to a receiver of alerts.
//!
//! Notifications wait in the state until the receiver has accepted them, and are sent in their
//! order. A receiver of heartbeats gets none of them. A cluster without a leader can't send an
//! alert, so only a service outside it can report that, when the heartbeats end.

use crate::state::alerts::AlertChange;
use common::cluster::alert::{Notification, Receiver, ReceiverKind};
use common::time::backoff;
use common::{Name, Timestamp};
use std::time::Duration;

const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// Services for heartbeats expect one each minute by default, so one may be lost.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(30);

/// What a leader remembers of one receiver.
#[derive(Debug, Default)]
pub struct Delivery {
    /// The number of the last notification that the receiver has accepted. If only the commit of
    /// that fails, the notification isn't sent twice.
    accepted: Option<u64>,
    failed_attempts: u32,
    /// Where the last heartbeat went, and when.
    last_heartbeat: Option<(Receiver, Timestamp)>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Send(&'a Notification),
    SendHeartbeat,
    Commit(AlertChange),
    /// Nothing is to do until the state changes, or for this long.
    Wait(Option<Duration>),
}

impl Delivery {
    /// `oldest` is the first notification that the state lists as pending for the receiver.
    pub fn next_step<'a>(
        &mut self,
        name: &Name,
        receiver: &Receiver,
        oldest: Option<&'a Notification>,
        now: Timestamp,
    ) -> Step<'a> {
        match oldest {
            Some(it) if self.accepted == Some(it.number) => Step::Commit(AlertChange::Delivered {
                number: it.number,
                receiver: name.clone(),
            }),
            Some(notification) => Step::Send(notification),
            None if receiver.kind == ReceiverKind::Heartbeat => self.next_heartbeat(receiver, now),
            None => Step::Wait(None),
        }
    }

    /// Records the end of an attempt, and returns the pause before the next one.
    pub fn finish(&mut self, sent: Option<&Notification>, is_accepted: bool) -> Duration {
        // A heartbeat isn't repeated, because the next one follows anyway.
        let Some(notification) = sent else {
            return Duration::ZERO;
        };

        if is_accepted {
            self.accepted = Some(notification.number);
            self.failed_attempts = 0;
            return Duration::ZERO;
        }

        let pause = backoff::doubled(RETRY_DELAY_MIN, RETRY_DELAY_MAX, self.failed_attempts);
        self.failed_attempts = self.failed_attempts.saturating_add(1);
        pause
    }

    /// A receiver whose URL has changed gets a heartbeat at once.
    fn next_heartbeat(&mut self, receiver: &Receiver, now: Timestamp) -> Step<'static> {
        if let Some((last, sent_at)) = &self.last_heartbeat
            && last == receiver
            && now.since(*sent_at) < HEARTBEAT_PERIOD
        {
            return Step::Wait(Some(HEARTBEAT_PERIOD - now.since(*sent_at)));
        }

        self.last_heartbeat = Some((receiver.clone(), now));
        Step::SendHeartbeat
    }
}
