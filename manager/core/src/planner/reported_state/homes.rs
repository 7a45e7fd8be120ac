//! What the homes of volumes have reported about themselves.

use super::ReportedState;
use common::volume::home_report::HomeReport;
use common::{NodeId, Version};

#[derive(Debug, Clone, Default)]
pub(super) struct Received {
    report: HomeReport,
}

impl ReportedState {
    pub fn set_home(&mut self, node: NodeId, report: HomeReport) {
        let received = self.homes.entry(node).or_default();
        received.report = report;
    }

    pub(crate) fn forget_home(&mut self, node: NodeId) {
        self.homes.remove(&node);
    }

    /// Returns the version of the data leases that the node enforces.
    pub(crate) fn lease_version(&self, node: NodeId) -> Option<Version> {
        Some(self.homes.get(&node)?.report.lease_version)
    }
}
