//! Selects the manager for the next connection, and the delay before it.

use common::node::HEARTBEAT_PERIOD;
use common::task::assignment::AssignmentSet;
use common::time::backoff;
use std::time::Duration;

/// Selects the manager to which the agent connects next. It follows redirects from followers to the
/// leader. Without a redirect, it tries one manager after another. They are ordered by ID: the one
/// after a lost leader has the shortest election timeout.
#[derive(Debug, Clone)]
pub struct ManagerSelector {
    managers: Vec<String>,
    next: usize,
    redirect: Option<String>,
    /// Addresses found by a search. They take turns with the known managers, because any machine
    /// can claim to be a manager.
    discovered: Vec<String>,
    /// Redirects in a row. They are limited, because two managers may redirect to each other.
    redirects_in_row: u32,
    failures: u32,
    needs_lease: bool,
}

/// How long a manager has to accept a connection.
pub const CONNECT_LIMIT: Duration = Duration::from_secs(2);
const ANSWER_LIMIT_PERIODS: u32 = 3;
/// A new session could only be with the same, busy manager. TCP notices a dead machine earlier.
const ANSWER_LIMIT_OF_ONLY_MANAGER: Duration = Duration::from_secs(15);
const REDIRECTS_MAX: u32 = 3;
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_millis(500);

impl ManagerSelector {
    pub fn new(managers: Vec<String>) -> ManagerSelector {
        ManagerSelector {
            managers,
            next: 0,
            redirect: None,
            discovered: Vec::new(),
            redirects_in_row: 0,
            failures: 0,
            needs_lease: false,
        }
    }

    pub fn address(&self) -> Option<&str> {
        if let Some(redirect) = &self.redirect {
            return Some(redirect);
        }
        self.managers.get(self.next).map(String::as_str)
    }

    /// Notes whether a task has a lease. That is kept after the task has ended, which is harmless.
    pub fn on_assignments(&mut self, set: &AssignmentSet) {
        let (AssignmentSet::Complete(put) | AssignmentSet::Changes { put, .. }) = set;
        self.needs_lease |= put.iter().any(|it| it.lease_length().is_some());
    }

    pub fn needs_lease(&self) -> bool {
        self.needs_lease
    }

    /// Returns how long the leader may be silent in a session with this heartbeat period.
    pub fn answer_limit(&self, period: Duration) -> Duration {
        let limit = period.max(HEARTBEAT_PERIOD) * ANSWER_LIMIT_PERIODS;

        if self.has_choice() {
            limit
        } else {
            limit.max(ANSWER_LIMIT_OF_ONLY_MANAGER)
        }
    }

    /// Whether another manager could become the leader.
    pub fn has_choice(&self) -> bool {
        self.managers.len() > 1
    }

    /// Returns how long to wait before the next connection, or `None` to connect at once.
    pub fn retry_delay(&self, random: u64) -> Option<Duration> {
        let rounds = self.rounds_failed()?;
        Some(backoff::delay(RETRY_FIRST, RETRY_MAX, rounds, random))
    }

    /// Returns how many times all managers have failed, or `None` to connect without a delay.
    fn rounds_failed(&self) -> Option<u32> {
        if self.failures == 0 || self.redirect.is_some() {
            return None;
        }

        let managers = u32::try_from(self.managers.len()).unwrap_or(u32::MAX);
        Some((self.failures - 1) / managers.max(1))
    }

    /// Replaces the known managers. The next one stays the same, if it is among the new ones.
    pub fn set_managers(&mut self, managers: &[String]) {
        let current = self.managers.get(self.next);
        let new_position = managers.iter().position(|it| Some(it) == current);

        self.next = new_position.unwrap_or(0);
        self.managers = managers.to_vec();
    }

    pub fn discovered(&mut self, addresses: Vec<String>) {
        if self.discovered.is_empty() {
            self.discovered = addresses;
        }
    }

    /// A session was opened. The next one starts with the same manager.
    pub fn opened(&mut self, address: &str) {
        if let Some(at) = self.managers.iter().position(|it| it == address) {
            self.next = at;
        }

        self.redirect = None;
        self.redirects_in_row = 0;
        self.failures = 0;
        self.discovered.clear();
    }

    pub fn redirected(&mut self, to: String) {
        self.redirects_in_row += 1;
        if self.redirects_in_row > REDIRECTS_MAX {
            self.failed();
        } else {
            self.redirect = Some(to);
        }
    }

    pub fn failed(&mut self) {
        self.failures += 1;
        self.redirects_in_row = 0;

        let was_redirect = self.redirect.take().is_some();
        if !was_redirect && !self.managers.is_empty() {
            self.next = (self.next + 1) % self.managers.len();
        }

        // A discovered address gets every second attempt.
        if self.failures % 2 == 1 {
            self.redirect = self.discovered.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_are_followed_and_managers_tried_in_turn() {
        let names = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let mut selector = ManagerSelector::new(names("a b c"));
        let mut check = |step: &str, expected: &str, rounds: Option<u32>| {
            match step.split_once(' ') {
                None if step == "failed" => selector.failed(),
                Some(("opened", address)) => selector.opened(address),
                Some(("redirected", address)) => selector.redirected(address.to_owned()),
                Some(("set_managers", managers)) => selector.set_managers(&names(managers)),
                other => panic!("{other:?}"),
            }
            assert_eq!(selector.address(), Some(expected), "{step}");
            assert_eq!(selector.rounds_failed(), rounds, "{step}");
        };
        check("redirected c", "c", None);
        check("opened c", "c", None);
        check("set_managers d a c", "c", None);
        check("failed", "d", Some(0));
        check("failed", "a", Some(0));
        check("failed", "c", Some(0));
        check("failed", "d", Some(1));
        // A failed redirect does not skip a manager.
        check("redirected x", "x", None);
        check("failed", "d", Some(1));
        check("opened d", "d", None);
        // Two managers redirect to each other.
        check("redirected a", "a", None);
        check("redirected d", "d", None);
        check("redirected a", "a", None);
        check("redirected d", "d", Some(0));
    }
}
