//! Timestamps as plain values. Nothing here reads a clock.

pub mod backoff;
pub mod calendar;
pub mod cron;

use serde::{Deserialize, Serialize};
use std::ops::Add;
use std::time::Duration;

/// Cluster time in milliseconds. It never runs backwards: a new leader continues from the last
/// timestamp with its own monotonic clock. All decisions use cluster time.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Returns the time since `earlier`, or zero if `earlier` is in the future.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Timestamp;
    fn add(self, delay: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(millis(delay)))
    }
}

/// Wall-clock time in milliseconds since 1970, for display and schedules. Boards without a clock
/// battery boot in 1970, so no other decision depends on it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WallTime(pub u64);

impl WallTime {
    /// The start of the year 2025. skep is newer than that, so an earlier clock has not been set.
    pub const PLAUSIBLE: WallTime = WallTime(1_735_689_600_000);
}

/// Cluster time and wall-clock time of the same moment, set by the leader.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Stamp {
    pub at: Timestamp,
    pub wall: WallTime,
}

impl Stamp {
    /// Returns the age for display, which is the longer one of both clocks: cluster time stops
    /// while no manager runs, and a wall clock can be reset.
    pub fn age(self, now: Stamp) -> Duration {
        let by_cluster_time = now.at.since(self.at);
        let by_wall_clock = Duration::from_millis(now.wall.0.saturating_sub(self.wall.0));
        by_cluster_time.max(by_wall_clock)
    }
}

pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
