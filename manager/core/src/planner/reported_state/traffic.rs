//! What the proxies have reported about the services with domains.

use super::ReportedState;
use crate::state::State;
use common::domains::traffic::{Traffic, TrafficReport};
use common::{ServiceId, Timestamp};
use std::collections::VecDeque;
use std::time::Duration;

const RECENT: Duration = Duration::from_secs(60);
const PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default)]
pub(super) struct ReportedTraffic {
    /// The sums of the recent periods, each with its beginning. The oldest comes first.
    periods: VecDeque<(Timestamp, Traffic)>,
}

impl ReportedState {
    /// Each proxy serves all services, so any node may report on any of them.
    pub fn add_traffic(&mut self, state: &State, report: &TrafficReport, now: Timestamp) {
        let with_domain =
            |id: &ServiceId| state.service(*id).filter(|it| !it.spec.domains.is_empty());
        self.traffic.retain(|id, _| with_domain(id).is_some());

        for (id, reported) in &report.services {
            let Some(service) = with_domain(id) else {
                continue;
            };

            let known = self.traffic.entry(service.id).or_default();
            known.add_to_period(&reported.total, now);
        }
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
