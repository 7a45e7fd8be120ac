//! What the targets of replications have reported.

use super::ReportedState;
use crate::state::State;
use common::time::millis;
use common::volume::VolumeName;
use common::volume::replication::{Installation, PointTime, Replication, ReplicationReport};
use common::{NodeId, ReplicationId, Stamp, Timestamp, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A report may have been on its way for this long. A point must never seem newer than it is.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The time of a point on the leader's clocks. It can be earlier than the start of cluster time,
/// which stops while no manager runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) wall: WallTime,
    /// The target has restarted since. So this is the time of the last change, and there may have
    /// been later syncs without changes.
    pub(crate) is_from_disk: bool,
    received_at: Timestamp,
    age_then: Duration,
}

impl Point {
    /// Only after a restart of the target does this depend on the wall clocks.
    fn received(point: PointTime, now: Stamp) -> Point {
        let by_wall_clocks = Duration::from_millis(now.wall.0.abs_diff(point.wall.0));
        let age = point
            .age
            .unwrap_or(by_wall_clocks)
            .saturating_add(REPORT_DELAY);

        Point {
            wall: WallTime(now.wall.0.saturating_sub(millis(age))),
            is_from_disk: point.age.is_none(),
            received_at: now.at,
            age_then: age,
        }
    }

    /// Returns zero for a time before the point.
    pub(crate) fn age_at(self, time: Timestamp) -> Duration {
        (time + self.age_then).since(self.received_at)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Received {
    report: ReplicationReport,
    point: Option<Point>,
    /// The time of the last point. It stays when an installation has used the copy up.
    last_point: Option<WallTime>,
    /// When the copy has last advanced.
    progress_at: Timestamp,
}

impl ReportedState {
    /// Stores the reports of a node. It may report only on replications whose target it is.
    pub fn set_replications(
        &mut self,
        state: &State,
        node: NodeId,
        reports: BTreeMap<ReplicationId, ReplicationReport>,
        now: Stamp,
    ) {
        self.replications
            .retain(|id, _| state.replication(*id).is_some());

        self.unlisted_copies
            .retain(|(holder, _), _| *holder != node);

        for (id, mut report) in reports {
            if !report.unlisted_volumes.is_empty() {
                if state.may_list_copy(node, id, &report.unlisted_volumes, now.at) {
                    self.unlisted_copies
                        .insert((node, id), report.unlisted_volumes);
                }
                continue;
            }

            let Some(replication) = state.replication(id).filter(|it| it.target == node) else {
                continue;
            };
            if let Some(result) = &mut report.result {
                result
                    .installed
                    .retain(|it| replication.volumes.contains(it));
                result
                    .set_aside
                    .retain(|it| replication.volumes.contains(it));
            }
            report
                .loss
                .take_if(|it| it.volumes.is_empty() || !it.volumes.is_subset(&replication.volumes));

            let previous = self.replications.get(&id);
            let progress_at = match previous {
                Some(it) if it.report.progress == report.progress => it.progress_at,
                Some(_) | None => now.at,
            };

            // The first report of a point has been on its way for the shortest time.
            let wall_of = |report: &ReplicationReport| report.point.map(|it| it.wall);
            let point = match previous {
                Some(it) if wall_of(&it.report) == wall_of(&report) => it.point,
                Some(_) | None => report.point.map(|it| Point::received(it, now)),
            };

            let received = Received {
                report,
                point,
                last_point: point
                    .map(|it| it.wall)
                    .or(previous.and_then(|it| it.last_point)),
                progress_at,
            };
            self.replications.insert(id, received);
        }
    }

    pub(crate) fn unlisted_copies(
        &self,
    ) -> &BTreeMap<(NodeId, ReplicationId), BTreeSet<VolumeName>> {
        &self.unlisted_copies
    }

    /// Returns the report about the replication's current step.
    pub(crate) fn replication_report(
        &self,
        replication: &Replication,
    ) -> Option<&ReplicationReport> {
        let report = &self.replications.get(&replication.id)?.report;
        (report.version == replication.version).then_some(report)
    }

    /// Whether its node has reported on the replication to this leader, at whichever step.
    pub(crate) fn has_replication_report(&self, id: ReplicationId) -> bool {
        self.replications.contains_key(&id)
    }

    pub(crate) fn replication_result(&self, replication: &Replication) -> Option<Installation> {
        self.replication_report(replication)?.result.clone()
    }

    /// The copy has all that was written before this time.
    pub(crate) fn replication_point(&self, id: ReplicationId) -> Option<Point> {
        self.replications.get(&id)?.point
    }

    pub(crate) fn last_replication_point(&self, id: ReplicationId) -> Option<WallTime> {
        self.replications.get(&id)?.last_point
    }

    pub(crate) fn replication_progress_at(&self, id: ReplicationId) -> Timestamp {
        let received = self.replications.get(&id);
        received.map_or(self.leader_since, |it| it.progress_at)
    }

    /// The report may be about an earlier step.
    pub(crate) fn replication_file_count(&self, id: ReplicationId) -> u64 {
        let received = self.replications.get(&id);
        received.map_or(0, |it| it.report.file_count)
    }
}
