//! Decides when the engine is reported as unhealthy. Pure: the time is an argument.

use std::time::Duration;
use tokio::time::Instant;

/// An engine that restarts for an upgrade is unavailable for about this time.
const UNHEALTHY_AFTER: Duration = Duration::from_secs(2);
/// Without a list of containers, the agent starts no tasks, even if the engine answers pings.
const FAILED_LISTINGS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct HealthTracker {
    has_answered: bool,
    failing_since: Option<Instant>,
    /// How many listings have failed in a row.
    failed_listings: u32,
    /// The hanging operations, the latest one last. A successful ping does not clear them: each
    /// must finish first.
    hanging: Vec<String>,
    /// Why the engine is unhealthy, for managers and users. Empty if it is healthy.
    failure: String,
}

impl HealthTracker {
    pub(crate) fn answered(&mut self) {
        self.has_answered = true;
        self.failing_since = None;
        self.update_failure();
    }

    pub(crate) fn failed(&mut self, detail: String, now: Instant) {
        let since = *self.failing_since.get_or_insert(now);
        // An engine that has never responded is unhealthy after its first failure.
        if !self.has_answered || now.saturating_duration_since(since) >= UNHEALTHY_AFTER {
            self.failure = detail;
        }
    }

    pub(crate) fn listed<T, E>(&mut self, result: &Result<T, E>) {
        if result.is_ok() {
            self.failed_listings = 0;
        } else {
            self.failed_listings += 1;
        }
    }

    pub(crate) fn hangs(&mut self, detail: String) {
        self.hanging.push(detail);
        self.update_failure();
    }

    /// Called once for each call of `hangs`, with the same `detail`.
    pub(crate) fn finished(&mut self, detail: &str) {
        if let Some(at) = self.hanging.iter().position(|it| it == detail) {
            self.hanging.remove(at);
        }
        if self.failing_since.is_none() {
            self.update_failure();
        }
    }

    fn update_failure(&mut self) {
        self.failure = if let Some(latest) = self.hanging.last() {
            latest.clone()
        } else if self.failed_listings >= FAILED_LISTINGS_MAX {
            "cannot list containers".to_owned()
        } else {
            String::new()
        };
    }

    pub(crate) fn failure(&self) -> &str {
        &self.failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_failures_and_hanging_operations() {
        let begin = Instant::now();
        let mut health = HealthTracker::default();
        let mut check = |step: &str, at_millis: u64, expected: &str| {
            let now = begin + Duration::from_millis(at_millis);
            match step.split_once(' ') {
                None if step == "ok" => health.answered(),
                Some(("fail", why)) => health.failed(why.to_owned(), now),
                Some(("hang", why)) => health.hangs(why.to_owned()),
                Some(("finished", why)) => health.finished(why),
                Some(("list", count)) => health.listed(&count.parse::<u8>()),
                other => panic!("{other:?}"),
            }
            assert_eq!(health.failure(), expected, "{step} at {at_millis}");
        };
        check("fail absent", 0, "absent");
        check("ok", 10, "");
        check("fail timeout", 2_000, "");
        check("fail timeout", 2_100, "");
        check("fail timeout", 4_000, "timeout");
        check("ok", 6_000, "");
        check("fail timeout", 8_000, "");
        check("ok", 10_000, "");
        check("fail timeout", 12_000, "");
        check("hang create", 13_000, "create");
        check("ok", 14_000, "create");
        check("hang start", 15_000, "start");
        check("finished start", 16_000, "create");
        check("hang start", 17_000, "start");
        check("finished create", 18_000, "start");
        check("ok", 19_000, "start");
        check("finished start", 20_000, "");
        (0..3).for_each(|_| check("list fails", 21_000, ""));
        check("ok", 22_000, "cannot list containers");
        check("list 1", 23_000, "cannot list containers");
        check("ok", 23_000, "");
    }
}
