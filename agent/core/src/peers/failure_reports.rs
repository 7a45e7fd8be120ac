//! Failure reports exchanged between nodes (gossip): in large clusters only some nodes watch each
//! node, and an agent that has just started has no observations of its own yet.

use super::datagram::{FAILURE_REPORTS_MAX, FailureReport};
use crate::lease::BootTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// A report expires after this time. While the failure lasts, it is renewed with each heartbeat.
const LIFETIME: Duration = Duration::from_secs(3);
/// Added on each hop, so that a report always expires even if it is passed on in circles.
const HOP_AGE_MILLIS: u16 = 20;

#[derive(Debug, Default)]
pub(super) struct FailureReports {
    /// The time of each report, by the numbers of the unresponsive and of the reporting node.
    reports: BTreeMap<(u16, u16), BootTime>,
}

impl FailureReports {
    /// Returns whether the report is new.
    pub(super) fn add(&mut self, report: &FailureReport, now: BootTime) -> bool {
        let age_nanos = u64::from(report.age_millis) * 1_000_000;
        let reported = BootTime(now.0.saturating_sub(age_nanos));
        if reported + LIFETIME <= now {
            return false;
        }

        let key = (report.node, report.reporter);
        let is_new = !self.reports.contains_key(&key);

        // A copy that has taken a longer way must not make the report older.
        let newest = self.reports.entry(key).or_insert(reported);
        *newest = reported.max(*newest);
        is_new
    }

    /// Adds or renews a report of this node itself.
    pub(super) fn renew(&mut self, node: u16, reporter: u16, now: BootTime) {
        self.reports.insert((node, reporter), now);
    }

    pub(super) fn withdraw(&mut self, node: u16, reporter: u16) {
        self.reports.remove(&(node, reporter));
    }

    pub(super) fn remove_expired(&mut self, now: BootTime) {
        self.reports
            .retain(|_, reported| *reported + LIFETIME > now);
    }

    pub(super) fn reporters(&self, node: u16) -> usize {
        self.reports.range((node, 0)..=(node, u16::MAX)).count()
    }

    /// Returns the reports for a datagram. Those about the receiver come first, so that it can
    /// refute them even if not all reports fit.
    pub(super) fn to_send(&self, receiver: u16, now: BootTime) -> Vec<FailureReport> {
        let from_receiver_on = self.reports.range((receiver, 0)..);
        let before_receiver = self.reports.range(..(receiver, 0));
        let ordered = from_receiver_on.chain(before_receiver);

        let mut reports = Vec::new();
        for (&(node, reporter), reported) in ordered.take(FAILURE_REPORTS_MAX) {
            let age = reported.until(now);
            let age_millis = u16::try_from(age.as_millis()).unwrap_or(u16::MAX);
            reports.push(FailureReport {
                node,
                reporter,
                age_millis: age_millis.saturating_add(HOP_AGE_MILLIS),
            });
        }
        reports
    }
}
