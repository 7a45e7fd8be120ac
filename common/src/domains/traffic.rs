//! What the proxies count and log. All of it stays in memory.

use crate::{ServiceId, TaskId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::AddAssign;
use std::time::Duration;

/// A proxy reports at this interval while it has requests, and never while it is idle.
pub const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Each node remembers so many requests.
pub const LOGGED_REQUESTS_MAX: usize = 500;
/// The upper bounds of the buckets of latencies. Longer ones are in no bucket.
pub const LATENCY_BOUNDS_MILLIS: [u64; 12] =
    [1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 10_000];

/// The number of answered requests, and of the server errors among them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    pub requests: u64,
    /// The answers with a status of 500 or more.
    pub errors: u64,
    /// The errors that a stranger may have provoked. Many healthy applications answer a crafted
    /// request with 500, so these are no evidence of an outage.
    pub provokable_errors: u64,
}

/// The answers of a service. A latency ends with the head of its answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub answers: Answers,
    /// The number of answers for each of [`LATENCY_BOUNDS_MILLIS`] that were at most so slow.
    pub latency_buckets: Vec<u64>,
    pub latency_sum_micros: u64,
}

/// What one proxy has counted since its last report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// The answers include the error pages of the proxy.
    pub services: BTreeMap<ServiceId, Traffic>,
}

/// An entry in a proxy's access log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedRequest {
    pub answered_at: WallTime,
    pub client: IpAddr,
    pub method: String,
    pub host: String,
    /// The query is left out, because it often has tokens.
    pub path: String,
    pub status: u16,
    pub latency_micros: u64,
    /// `None` means that the proxy has answered by itself.
    pub task: Option<TaskId>,
}

impl AddAssign for Answers {
    fn add_assign(&mut self, other: Answers) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.provokable_errors = self
            .provokable_errors
            .saturating_add(other.provokable_errors);
    }
}

impl Traffic {
    pub fn count(&mut self, status: u16, latency_micros: u64) {
        self.answers += Answers {
            requests: 1,
            errors: (status >= 500).into(),
            provokable_errors: 0,
        };
        self.latency_sum_micros = self.latency_sum_micros.saturating_add(latency_micros);

        self.latency_buckets.resize(LATENCY_BOUNDS_MILLIS.len(), 0);
        for (bucket, bound) in self.latency_buckets.iter_mut().zip(LATENCY_BOUNDS_MILLIS) {
            *bucket += u64::from(latency_micros <= bound * 1_000);
        }
    }

    /// Describes the latency within which this share of the answers came, such as `≤ 25 ms`.
    pub fn describe_latency(&self, percent: u64) -> String {
        if self.answers.requests == 0 {
            return "-".to_owned();
        }

        let needed = self.answers.requests.saturating_mul(percent).div_ceil(100);
        let mut buckets = self.latency_buckets.iter().zip(LATENCY_BOUNDS_MILLIS);
        match buckets.find(|(count, _)| **count >= needed) {
            Some((_, bound)) => format!("≤ {bound} ms"),
            None => "> 10 s".to_owned(),
        }
    }
}

impl AddAssign<&Traffic> for Traffic {
    fn add_assign(&mut self, other: &Traffic) {
        self.answers += other.answers;
        self.latency_sum_micros = self
            .latency_sum_micros
            .saturating_add(other.latency_sum_micros);

        self.latency_buckets.resize(LATENCY_BOUNDS_MILLIS.len(), 0);
        for (sum, count) in self.latency_buckets.iter_mut().zip(&other.latency_buckets) {
            *sum = sum.saturating_add(*count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_bounds_of_their_buckets() {
        let mut one = Traffic::default();
        (0..18).for_each(|_| one.count(200, 3_000));
        let mut other = Traffic::default();
        other.count(502, 400_000);
        other.count(404, 60_000_000);
        one += &other;

        assert_eq!((one.answers.requests, one.answers.errors), (20, 1));
        let described = [50, 95, 100].map(|it| one.describe_latency(it));
        assert_eq!(described, ["≤ 5 ms", "≤ 500 ms", "> 10 s"]);
    }
}
