//! Failure reports exchanged between nodes (gossip): in large clusters only some nodes watch each
//! node, and an agent that has just started has no observations of its own yet.

use super::datagram::{FAILURE_REPORTS_MAX, FailureReport};
use super::timing::NEAR;
use crate::lease::BootTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// Added on each hop, so that a report always expires even if it is passed on in circles.
const HOP_AGE_MILLIS: u16 = 20;

#[derive(Debug, Default)]
pub(super) struct FailureReports {
    /// The keys are the numbers of the unresponsive and of the reporting node.
    reports: BTreeMap<(u16, u16), Report>,
}

#[derive(Debug, Clone, Copy)]
struct Report {
    reported: BootTime,
    expires: BootTime,
}

impl FailureReports {
    /// Returns whether the report is new. Its `lifetime` depends on how often it is repeated.
    pub(super) fn add(
        &mut self,
        report: &FailureReport,
        lifetime: Duration,
        now: BootTime,
    ) -> bool {
        let age_nanos = u64::from(report.age_millis) * 1_000_000;
        let reported = BootTime(now.0.saturating_sub(age_nanos));
        let expires = reported + lifetime;
        if expires <= now {
            return false;
        }

        let key = (report.node, report.reporter);
        let is_new = !self.reports.contains_key(&key);

        // A copy that has taken a longer way must not make the report older.
        let known = self
            .reports
            .entry(key)
            .or_insert(Report { reported, expires });
        known.reported = reported.max(known.reported);
        known.expires = expires.max(known.expires);
        is_new
    }

    /// Adds or renews a report of this node itself.
    pub(super) fn renew(&mut self, node: u16, reporter: u16, now: BootTime) {
        let report = Report {
            reported: now,
            expires: now + NEAR.report_lifetime,
        };
        self.reports.insert((node, reporter), report);
    }

    pub(super) fn withdraw(&mut self, node: u16, reporter: u16) {
        self.reports.remove(&(node, reporter));
    }

    pub(super) fn remove_expired(&mut self, now: BootTime) {
        self.reports.retain(|_, it| it.expires > now);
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
        for (&(node, reporter), report) in ordered.take(FAILURE_REPORTS_MAX) {
            let age = report.reported.until(now);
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
