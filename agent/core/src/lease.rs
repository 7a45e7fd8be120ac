//! The node's lease for at-most-one tasks: how long they may run without contact to the managers.

use common::task::lease::LEASE;
use std::ops::Add;
use std::time::Duration;

/// A task starts only if this much of the lease is left, because a start can be slow.
const TO_START: Duration = Duration::from_secs(4);
/// Running tasks are stopped this long before the lease expires.
const TO_STOP: Duration = Duration::from_secs(3);
/// Stop timeout of a container that is stopped because the lease expires.
pub const GRACE: Duration = Duration::from_secs(2);

/// Nanoseconds since boot, including suspend (`CLOCK_BOOTTIME`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct BootTime(pub u64);

impl BootTime {
    pub fn until(self, later: BootTime) -> Duration {
        Duration::from_nanos(later.0.saturating_sub(self.0))
    }
}

impl Add<Duration> for BootTime {
    type Output = BootTime;
    fn add(self, wait: Duration) -> BootTime {
        let nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX);
        BootTime(self.0.saturating_add(nanos))
    }
}

/// The lease of the whole node. Each answered heartbeat renews it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lease {
    /// When the lease expires, or zero if there never was one.
    ends: BootTime,
}

/// What the remaining lease allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaseStatus {
    /// Running tasks must stop.
    Expired,
    /// Running tasks may continue, but no task may start.
    MayRun,
    MayStart,
}

impl Lease {
    pub fn ending(ends: BootTime) -> Lease {
        Lease { ends }
    }

    /// The lease counts from when the heartbeat was sent, because the answer may have been delayed.
    pub fn renew(&mut self, heartbeat_sent: BootTime) {
        self.ends = self.ends.max(heartbeat_sent + LEASE);
    }

    pub fn ends(&self) -> BootTime {
        self.ends
    }

    pub fn lease_status(&self, now: BootTime) -> LeaseStatus {
        let left = now.until(self.ends);
        if left > TO_START {
            LeaseStatus::MayStart
        } else if left > TO_STOP {
            LeaseStatus::MayRun
        } else {
            LeaseStatus::Expired
        }
    }

    /// Returns the time until the status gets worse, unless the lease is renewed.
    pub fn next_status_change_in(&self, now: BootTime) -> Option<Duration> {
        let left = now.until(self.ends);
        match self.lease_status(now) {
            LeaseStatus::MayStart => Some(left - TO_START),
            LeaseStatus::MayRun => Some(left - TO_STOP),
            LeaseStatus::Expired => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_status_over_time() {
        let at = |millis| BootTime(0) + Duration::from_millis(millis);
        let mut lease = Lease::default();
        assert_eq!(
            (
                lease.lease_status(at(0)),
                lease.next_status_change_in(at(0))
            ),
            (LeaseStatus::Expired, None)
        );
        lease.renew(at(1_000));
        let cases = [
            (1_000, LeaseStatus::MayStart, Some(6_000)),
            (6_999, LeaseStatus::MayStart, Some(1)),
            (7_000, LeaseStatus::MayRun, Some(1_000)),
            (7_999, LeaseStatus::MayRun, Some(1)),
            (8_000, LeaseStatus::Expired, None),
            (20_000, LeaseStatus::Expired, None),
        ];
        for (now, status, next_change) in cases {
            assert_eq!(lease.lease_status(at(now)), status, "{now}");
            assert_eq!(
                lease.next_status_change_in(at(now)),
                next_change.map(Duration::from_millis),
                "{now}"
            );
        }
        // A late answer to an older heartbeat does not shorten the lease.
        lease.renew(at(500));
        assert_eq!(lease.ends(), at(11_000));
    }
}
