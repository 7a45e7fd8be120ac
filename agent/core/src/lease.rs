//! The leases of a node's containers: how long each may run without contact to the managers.
//!
//! All of them count from the same grant, but each has its own length. The managers can change that
//! length while the container runs. A change takes effect with the next grant, so that a container
//! never gets a lease that has expired already.

use crate::container::ContainerId;
use crate::worker::Worker;
use common::task::assignment::Assignment;
use common::{TaskId, Version};
use std::collections::BTreeMap;
use std::ops::Add;
use std::time::Duration;

/// The limits for the stop timeout of a container whose lease expires. The upper one is Docker's
/// default.
pub const GRACE_MIN: Duration = Duration::from_secs(2);
const GRACE_MAX: Duration = Duration::from_secs(10);
/// The engine may need this long to begin a start or a stop.
const ENGINE_DELAY: Duration = Duration::from_secs(1);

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

/// The lease of one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// When the node has sent the last heartbeat whose answer was a grant. The time of the answer
    /// does not count, because that may have been delayed.
    pub granted_at: Option<BootTime>,
    pub length: Duration,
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

/// The leases that the watchdog enforces.
#[derive(Debug, Clone, Default)]
pub struct Leases {
    granted_at: Option<BootTime>,
    lengths: BTreeMap<ContainerId, Duration>,
    /// The version of the data leases in the worker's assignments.
    assigned_version: Version,
    /// The version of those in `lengths`.
    applied_version: Version,
}

impl Lease {
    pub fn ends(self) -> BootTime {
        self.granted_at.map_or(BootTime(0), |it| it + self.length)
    }

    /// Returns the stop timeout for the end of the lease.
    pub fn grace(self) -> Duration {
        (self.length / 5).clamp(GRACE_MIN, GRACE_MAX)
    }

    pub fn status(self, now: BootTime) -> LeaseStatus {
        let left = now.until(self.ends());
        if left > self.needed_to_start() {
            LeaseStatus::MayStart
        } else if left > self.needed_to_stop() {
            LeaseStatus::MayRun
        } else {
            LeaseStatus::Expired
        }
    }

    fn next_status_change_in(self, now: BootTime) -> Option<Duration> {
        let left = now.until(self.ends());
        match self.status(now) {
            LeaseStatus::MayStart => Some(left - self.needed_to_start()),
            LeaseStatus::MayRun => Some(left - self.needed_to_stop()),
            LeaseStatus::Expired => None,
        }
    }

    fn needed_to_stop(self) -> Duration {
        self.grace() + ENGINE_DELAY
    }

    fn needed_to_start(self) -> Duration {
        self.needed_to_stop() + ENGINE_DELAY
    }
}

impl Leases {
    /// Continues with the leases of the agent that ran before.
    pub fn resume(
        granted_at: Option<BootTime>,
        lengths: BTreeMap<ContainerId, Duration>,
    ) -> Leases {
        Leases {
            granted_at,
            lengths,
            ..Leases::default()
        }
    }

    pub fn granted_at(&self) -> Option<BootTime> {
        self.granted_at
    }

    pub fn lengths(&self) -> &BTreeMap<ContainerId, Duration> {
        &self.lengths
    }

    pub fn of(&self, container: &ContainerId) -> Option<Lease> {
        Some(self.with_length(*self.lengths.get(container)?))
    }

    pub fn set_assigned_version(&mut self, version: Version) {
        self.assigned_version = version;
    }

    pub fn applied_version(&self) -> Version {
        self.applied_version
    }

    /// Renews all leases, and gives each container the length that its assignment has now.
    pub fn renew(&mut self, worker: &Worker, heartbeat_sent: BootTime) {
        self.granted_at = self.granted_at.max(Some(heartbeat_sent));

        // A container may run of which the worker does not know.
        if !worker.is_listed() {
            return;
        }

        for (assignment, container) in worker.possibly_running() {
            match assignment.lease_length() {
                Some(length) => self.lengths.insert(container.clone(), length),
                None => self.lengths.remove(container),
            };
        }
        self.applied_version = self.assigned_version;
    }

    /// Call this before a container starts whose task needs a lease.
    pub fn add(&mut self, container: &ContainerId, length: Duration) -> Lease {
        let length = *self.lengths.entry(container.clone()).or_insert(length);
        self.with_length(length)
    }

    /// Drops the leases of the containers that cannot run any more.
    pub fn drop_ended(&mut self, worker: &Worker) {
        self.lengths.retain(|it, _| worker.may_run_in(it));
    }

    /// Returns the status of each task that needs a lease.
    pub fn statuses(&self, worker: &Worker, now: BootTime) -> BTreeMap<TaskId, LeaseStatus> {
        let status = |assignment: &Assignment| {
            let mut status = self.of_task(worker, assignment)?.status(now);

            // The managers do not rely on a data lease before it has taken effect.
            if !assignment.spec.at_most_one && self.in_effect(worker, assignment).is_none() {
                status = status.max(LeaseStatus::MayRun);
            }
            Some((assignment.task, status))
        };
        worker.assignments().filter_map(status).collect()
    }

    /// Returns the time until some status gets worse, unless the leases are renewed.
    pub fn next_status_change_in(&self, worker: &Worker, now: BootTime) -> Option<Duration> {
        let leases = worker
            .assignments()
            .filter_map(|it| self.of_task(worker, it));
        leases.filter_map(|it| it.next_status_change_in(now)).min()
    }

    fn of_task(&self, worker: &Worker, assignment: &Assignment) -> Option<Lease> {
        let assigned = self.with_length(assignment.lease_length()?);
        Some(self.in_effect(worker, assignment).unwrap_or(assigned))
    }

    fn in_effect(&self, worker: &Worker, assignment: &Assignment) -> Option<Lease> {
        self.of(worker.container(assignment.task)?)
    }

    fn with_length(&self, length: Duration) -> Lease {
        Lease {
            granted_at: self.granted_at,
            length,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_stops_in_time_for_its_grace_period() {
        let at = |millis| BootTime(0) + Duration::from_millis(millis);
        for (seconds, now, status, next_change) in [
            (10, 1_000, LeaseStatus::MayStart, Some(6_000)),
            (10, 6_999, LeaseStatus::MayStart, Some(1)),
            (10, 7_000, LeaseStatus::MayRun, Some(1_000)),
            (10, 8_000, LeaseStatus::Expired, None),
            (118, 107_999, LeaseStatus::MayRun, Some(1)),
            (118, 108_000, LeaseStatus::Expired, None),
        ] {
            let lease = Lease {
                granted_at: Some(at(1_000)),
                length: Duration::from_secs(seconds),
            };
            assert_eq!(lease.status(at(now)), status, "{now}");
            assert_eq!(
                lease.next_status_change_in(at(now)),
                next_change.map(Duration::from_millis),
                "{now}"
            );
        }
    }

    #[test]
    fn a_boot_is_no_grant() {
        let lease = Leases::default().with_length(Duration::from_secs(118));
        assert_eq!(lease.status(BootTime(1)), LeaseStatus::Expired);
    }
}
