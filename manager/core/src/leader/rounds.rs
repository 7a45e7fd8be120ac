//! When the leader sends changes to the agents. A message costs much more than a task in it, so in
//! a large cluster the leader collects changes after each round of messages.

use common::Timestamp;
use std::time::Duration;

/// The pause after a round, for each 100 receivers. Smaller clusters never wait.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause while a large deployment is planned. Then throughput matters more than latency.
const PAUSE_WITH_BACKLOG: Duration = Duration::from_millis(120);

#[derive(Debug, Default)]
pub(super) struct Rounds {
    last: Timestamp,
    /// The size of the last round.
    hundreds_of_receivers: u32,
}

impl Rounds {
    /// Returns the end of the pause, or `None` if the next round may begin.
    pub(super) fn paused_until(&self, has_backlog: bool, now: Timestamp) -> Option<Timestamp> {
        let pause = if has_backlog {
            PAUSE_WITH_BACKLOG
        } else {
            PAUSE
        };
        Some(self.last + pause * self.hundreds_of_receivers).filter(|it| now < *it)
    }

    pub(super) fn sent(&mut self, receivers: usize, now: Timestamp) {
        self.last = now;
        self.hundreds_of_receivers = u32::try_from(receivers / 100).unwrap_or(u32::MAX);
    }
}
