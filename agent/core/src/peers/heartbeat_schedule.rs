//! Schedules heartbeats. To wake up idle boards as rarely as possible, all nodes send at about the
//! same time: the node with the lowest number starts a round, and the others follow.

use crate::lease::BootTime;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(250);
/// Period if no heartbeat of the leading node arrives.
const PERIOD_WITHOUT_LEADER: Duration = Duration::from_millis(320);
const FOLLOW_AFTER: Duration = Duration::from_millis(150);
/// Failure reports are sent soon, but in batches.
const URGENT_AFTER: Duration = Duration::from_millis(50);
/// If this node woke up later than this, it may not have read received heartbeats yet.
const DELAY_TOLERATED: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct HeartbeatSchedule {
    last: BootTime,
    /// When the next heartbeat is due, or `None` if no other node is watched.
    pub(super) next: Option<BootTime>,
    /// When this node asked to wake up.
    pub(super) expected: Option<BootTime>,
}

impl HeartbeatSchedule {
    pub(super) fn enable(&mut self, has_watched_peers: bool, now: BootTime) {
        if !has_watched_peers {
            self.next = None;
        } else if self.next.is_none() {
            self.next = Some(now);
        }
    }

    /// Sends a heartbeat now, unless the last one was too recent.
    pub(super) fn synchronize(&mut self, now: BootTime) {
        if self.next.is_some() && self.last + FOLLOW_AFTER <= now {
            self.next = Some(now);
        }
    }

    /// Sends the next heartbeat early, because it has a new failure report.
    pub(super) fn hurry(&mut self, now: BootTime) {
        let earliest = now.max(self.last + URGENT_AFTER);
        if let Some(next) = &mut self.next {
            *next = earliest.min(*next);
        }
    }

    pub(super) fn record_sent(&mut self, now: BootTime, is_leader: bool) {
        let period = if is_leader {
            PERIOD
        } else {
            PERIOD_WITHOUT_LEADER
        };

        self.last = now;
        if let Some(next) = &mut self.next {
            *next = now + period;
        }
    }

    /// Whether this node has woken up much later than it asked to. It is true once for each delay.
    pub(super) fn was_delayed(&mut self, now: BootTime) -> bool {
        let Some(expected) = self.expected.take() else {
            return false;
        };
        expected + DELAY_TOLERATED < now
    }
}
