//! What the proxies have reported about the services with domains.

use super::ReportedState;
use crate::state::State;
use common::domains::traffic::{Answers, REPORT_EVERY, Traffic, TrafficReport};
use common::{NodeId, ServiceId, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const RECENT: Duration = Duration::from_secs(60);
const PERIOD: Duration = Duration::from_secs(5);
/// A proxy that is silent for longer has no requests.
const RATE_AGE_MAX: Duration = REPORT_EVERY.saturating_mul(3);

#[derive(Debug, Clone, Default)]
pub(super) struct ReportedTraffic {
    /// The sums of the recent periods, each with its beginning. The oldest comes first.
    periods: VecDeque<(Timestamp, Traffic)>,
    rates: BTreeMap<NodeId, Rate>,
    errors: ErrorsInARow,
}

/// The answers with 5xx since the last report of another answer, except those that a stranger may
/// have provoked.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ErrorsInARow {
    pub(crate) count: u64,
    pub(crate) last_at: Timestamp,
}

/// The requests in the last two reports of a node.
#[derive(Debug, Clone, Copy)]
struct Rate {
    previous: u64,
    last: u64,
    at: Timestamp,
}

impl ReportedState {
    /// Each proxy serves all services, so any node may report on any of them.
    pub fn add_traffic(
        &mut self,
        state: &State,
        node: NodeId,
        report: &TrafficReport,
        now: Timestamp,
    ) {
        let with_domain =
            |id: &ServiceId| state.service(*id).filter(|it| !it.spec.domains.is_empty());
        self.traffic.retain(|id, _| with_domain(id).is_some());

        for (id, reported) in &report.services {
            let Some(service) = with_domain(id) else {
                continue;
            };

            let known = self.traffic.entry(service.id).or_default();
            known.add_to_period(reported, now);
            known.set_rate(node, reported.answers.requests, now);
            known.count_errors(reported.answers, now);
        }
    }

    pub(crate) fn errors_in_a_row(&self, service: ServiceId) -> Option<ErrorsInARow> {
        Some(self.traffic.get(&service)?.errors)
    }

    /// Returns the requests per second. A single peak does not count.
    pub(crate) fn sustained_requests(&self, service: ServiceId, now: Timestamp) -> u32 {
        let rates = self
            .traffic
            .get(&service)
            .into_iter()
            .flat_map(|it| it.rates.values());
        let current = rates.filter(|it| now.since(it.at) < RATE_AGE_MAX);

        let sum = current
            .map(|it| it.previous.min(it.last))
            .fold(0, u64::saturating_add);
        u32::try_from(sum).unwrap_or(u32::MAX)
    }

    /// Returns the sum over all nodes for the last minute.
    pub fn recent_traffic(&self, service: ServiceId, now: Timestamp) -> Traffic {
        let periods = self
            .traffic
            .get(&service)
            .into_iter()
            .flat_map(|it| &it.periods);
        let mut sum = Traffic::default();

        for (_, traffic) in periods.filter(|(begun, _)| now.since(*begun) < RECENT) {
            sum += traffic;
        }
        sum
    }
}

impl ReportedTraffic {
    fn count_errors(&mut self, answers: Answers, now: Timestamp) {
        let errors = answers.errors.saturating_sub(answers.provokable_errors);

        if answers.errors < answers.requests {
            self.errors = ErrorsInARow::default();
        } else if errors > 0 {
            self.errors.count = self.errors.count.saturating_add(errors);
            self.errors.last_at = now;
        }
    }

    fn set_rate(&mut self, node: NodeId, requests: u64, now: Timestamp) {
        self.rates.retain(|_, it| now.since(it.at) < RATE_AGE_MAX);

        let rate = Rate {
            previous: self.rates.get(&node).map_or(0, |it| it.last),
            last: requests,
            at: now,
        };
        self.rates.insert(node, rate);
    }

    fn add_to_period(&mut self, traffic: &Traffic, now: Timestamp) {
        self.periods.retain(|(begun, _)| now.since(*begun) < RECENT);

        if self
            .periods
            .back()
            .is_none_or(|(begun, _)| now.since(*begun) >= PERIOD)
        {
            self.periods.push_back((now, Traffic::default()));
        }
        if let Some((_, sum)) = self.periods.back_mut() {
            *sum += traffic;
        }
    }
}
