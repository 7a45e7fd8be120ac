//! What this node's proxy has reported: totals for the metrics, and the recent requests.

use super::Usage;
use common::Name;
use common::domains::traffic::{
    LATENCY_BOUNDS_MILLIS, LOGGED_REQUESTS_MAX, LoggedRequest, Traffic,
};
use common::formats::metrics::{Histogram, Metrics, labels};
use common::network::map::NetworkMap;
use proto::v1;
use proxy::control::Report;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(super) struct RecordedTraffic {
    totals: BTreeMap<Name, Traffic>,
    dropped_connections: u64,
    /// The oldest comes first.
    requests: VecDeque<LoggedRequest>,
}

impl Usage {
    pub(crate) fn record_traffic(&self, map: &NetworkMap, report: &mut Report) {
        self.0.send_modify(|it| it.traffic.add(map, report));
    }

    /// The cluster has no domain any more.
    pub(crate) fn forget_traffic(&self) {
        self.0
            .send_modify(|it| it.traffic = RecordedTraffic::default());
    }

    pub(crate) fn request_log(&self) -> v1::RequestLog {
        let requests = &self.0.borrow().traffic.requests;
        v1::RequestLog {
            requests: requests.iter().map(Into::into).collect(),
            ..Default::default()
        }
    }
}

impl RecordedTraffic {
    fn add(&mut self, map: &NetworkMap, report: &mut Report) {
        let mut totals = BTreeMap::new();

        for (id, service) in map.services.iter().filter(|(_, it)| !it.routes.is_empty()) {
            let mut total = self.totals.remove(&service.name).unwrap_or_default();
            if let Some(reported) = report.traffic.services.get(id) {
                total += reported;
            }
            totals.insert(service.name.clone(), total);
        }
        self.totals = totals;
        self.dropped_connections += report.dropped_connections;

        for request in report.requests.drain(..) {
            if self.requests.len() == LOGGED_REQUESTS_MAX {
                self.requests.pop_front();
            }
            self.requests.push_back(request);
        }
    }

    pub(super) fn add_metrics(&self, metrics: &mut Metrics) {
        let samples = |read: fn(&Traffic) -> u64| {
            let totals = self.totals.iter();
            totals.map(move |(name, it)| (labels(&[("service", name.as_str())]), read(it) as f64))
        };
        metrics.add(
            "skep_proxy_requests_total",
            "Requests that this node's proxy has answered.",
            samples(|it| it.answers.requests),
        );
        metrics.add(
            "skep_proxy_errors_total",
            "Those with a status of 500 or more.",
            samples(|it| it.answers.errors),
        );
        metrics.add_one(
            "skep_proxy_dropped_connections_total",
            "Connections that the proxy refused or cut off because it was at a limit.",
            self.dropped_connections as f64,
        );

        let mut histograms = Vec::new();
        for (name, total) in &self.totals {
            let bounds = LATENCY_BOUNDS_MILLIS.iter().map(|it| *it as f64 / 1e3);
            let counts = total
                .latency_buckets
                .iter()
                .copied()
                .chain(std::iter::repeat(0));

            histograms.push(Histogram {
                label: ("service", name.as_str()),
                buckets: bounds.zip(counts).collect(),
                sum: total.latency_sum_micros as f64 / 1e6,
                count: total.answers.requests,
            });
        }
        metrics.add_histogram(
            "skep_proxy_latency_seconds",
            "The time until the head of the answer.",
            &histograms,
        );
    }
}
