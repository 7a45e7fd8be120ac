//! What the primaries of volumes have reported about themselves.

use super::ReportedState;
use crate::state::State;
use common::volume::VolumeName;
use common::volume::primary_report::{DiskFailure, PrimaryReport};
use common::{NodeId, TaskId, Timestamp, Version};

#[derive(Debug, Clone, Default)]
pub(super) struct Received {
    report: PrimaryReport,
    /// When the report has last got a failure that it did not have before.
    failed_at: Timestamp,
    shutdown_at: Timestamp,
}

impl ReportedState {
    pub fn set_primary(
        &mut self,
        state: &State,
        node: NodeId,
        mut report: PrimaryReport,
        now: Timestamp,
    ) {
        report
            .failed_volumes
            .retain(|it, _| state.primary(it) == Some(node));

        let received = self.primaries.entry(node).or_default();
        let before = &received.report;

        let has_new_failure = report
            .failed_volumes
            .keys()
            .any(|it| !before.failed_volumes.contains_key(it))
            || (report.system_disk.is_some() && before.system_disk.is_none());
        if has_new_failure {
            received.failed_at = now;
        }
        if !before.is_shutting_down {
            received.shutdown_at = now;
        }

        received.report = report;
    }

    pub(crate) fn forget_primary(&mut self, node: NodeId) {
        self.primaries.remove(&node);
    }

    pub(crate) fn volume_failure(&self, node: NodeId, volume: &VolumeName) -> Option<DiskFailure> {
        self.primaries
            .get(&node)?
            .report
            .failed_volumes
            .get(volume)
            .copied()
    }

    pub(crate) fn system_disk_failure(&self, node: NodeId) -> Option<DiskFailure> {
        self.primaries.get(&node)?.report.system_disk
    }

    pub(crate) fn path_on_full_disk(&self, node: NodeId) -> Option<&String> {
        self.primaries.get(&node)?.report.path_on_full_disk.as_ref()
    }

    pub(crate) fn stale_mount(&self, node: NodeId, task: TaskId) -> Option<&String> {
        self.primaries.get(&node)?.report.stale_mounts.get(&task)
    }

    /// All current failures of the node's disks have lasted since this time.
    pub(crate) fn disks_failed_at(&self, node: NodeId) -> Option<Timestamp> {
        Some(self.primaries.get(&node)?.failed_at)
    }

    pub(crate) fn shutting_down_since(&self, node: NodeId) -> Option<Timestamp> {
        let received = self.primaries.get(&node)?;
        received
            .report
            .is_shutting_down
            .then_some(received.shutdown_at)
    }

    /// Returns the version of the data leases that the node enforces.
    pub(crate) fn lease_version(&self, node: NodeId) -> Option<Version> {
        Some(self.primaries.get(&node)?.report.lease_version)
    }
}
