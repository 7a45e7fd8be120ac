//! What the nodes have reported about their standbys, snapshots and markers.

use super::ReportedState;
use crate::state::State;
use common::time::millis;
use common::volume::VolumeName;
use common::volume::lineage::Lineage;
use common::volume::replication::{ReplicationReport, ReplicationReports, SyncTime};
use common::volume::snapshot::SnapshotContent;
use common::{NodeId, SnapshotId, Stamp, Timestamp, Version, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// A report may have been on its way for this long. A standby must never seem newer than it is.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// No recovered state lacks more epochs. Without a limit, a hostile node could use them all up.
const FORGOTTEN_EPOCHS_MAX: u64 = 1 << 20;

/// The time of a standby's last sync. It can be earlier than the start of cluster time, which stops
/// while no manager runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Synced {
    pub(crate) wall: WallTime,
    /// The node has restarted since. So this is the time of the last change, there may have been
    /// later syncs without changes, and the age is only as good as the wall clocks.
    pub(crate) is_from_disk: bool,
    received_at: Timestamp,
    age_then: Duration,
}

/// The last report on one order.
#[derive(Debug, Clone)]
pub(super) struct Received {
    report: ReplicationReport,
    synced: Option<Synced>,
    /// When the copy has last advanced.
    progress_at: Timestamp,
}

/// What a node has on its disks apart from its orders.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inventory {
    pub(crate) unlisted: BTreeMap<SnapshotId, SnapshotContent>,
    pub(crate) lineages: BTreeMap<VolumeName, Lineage>,
}

impl Synced {
    fn received(time: SyncTime, now: Stamp) -> Synced {
        let (wall, age) = match time.age {
            Some(age) => {
                let age = age.saturating_add(REPORT_DELAY);
                (WallTime(now.wall.0.saturating_sub(millis(age))), age)
            }
            // The leader's clock may be behind after a blackout, which must not change the time.
            None => {
                let age = Duration::from_millis(now.wall.0.saturating_sub(time.wall.0));
                (time.wall, age)
            }
        };

        Synced {
            wall,
            is_from_disk: time.age.is_none(),
            received_at: now.at,
            age_then: age,
        }
    }

    /// Returns zero for a time before the sync.
    pub(crate) fn age_at(self, time: Timestamp) -> Duration {
        (time + self.age_then).since(self.received_at)
    }
}

impl ReportedState {
    /// Stores the reports of a node. It may report only on its own orders.
    pub fn set_replications(
        &mut self,
        state: &State,
        node: NodeId,
        reports: ReplicationReports,
        now: Stamp,
    ) {
        self.replications
            .retain(|id, _| state.node_with_snapshot(*id).is_some());
        for (id, report) in reports.of_orders {
            if state.node_with_snapshot(id) == Some(node) {
                self.set_replication(id, report, now);
            }
        }

        let inventory = Inventory {
            unlisted: reports.unlisted,
            lineages: reports.lineages,
        };
        self.inventories.insert(node, inventory);
    }

    pub(crate) fn set_replication(
        &mut self,
        id: SnapshotId,
        report: ReplicationReport,
        now: Stamp,
    ) {
        let previous = self.replications.get(&id);
        let progress_at = match previous {
            Some(it) if it.report.progress == report.progress => it.progress_at,
            Some(_) | None => now.at,
        };

        // The first report of a sync has been on its way for the shortest time.
        let wall_of = |report: &ReplicationReport| report.synced.map(|it| it.wall);
        let synced = match previous {
            Some(it) if wall_of(&it.report) == wall_of(&report) => it.synced,
            Some(_) | None => report.synced.map(|it| Synced::received(it, now)),
        };

        let received = Received {
            report,
            synced,
            progress_at,
        };
        self.replications.insert(id, received);
    }

    pub(crate) fn inventories(&self) -> impl Iterator<Item = (NodeId, &Inventory)> {
        self.inventories.iter().map(|(node, it)| (*node, it))
    }

    /// Returns the lineage of the volume's live data, as its primary has last reported it.
    pub(crate) fn live_lineage(&self, state: &State, volume: &VolumeName) -> Option<&Lineage> {
        self.lineage_on(state.primary(volume)?, volume)
    }

    /// Returns the lineage in the marker of the files that the node has in the volume's place.
    pub(crate) fn lineage_on(&self, node: NodeId, volume: &VolumeName) -> Option<&Lineage> {
        self.inventories.get(&node)?.lineages.get(volume)
    }

    /// Returns a node that is up and has the volume in place, no older than its newest snapshot.
    /// A recovered state may know that snapshot, but not the node that was the primary.
    pub(crate) fn node_with_newest_data(
        &self,
        state: &State,
        volume: &VolumeName,
    ) -> Option<NodeId> {
        let newest = state.newest_snapshot(volume)?.content()?;
        let saved = newest.lineages.get(volume)?;
        let is_later =
            |marker: &Lineage| marker.epoch > saved.epoch || saved.is_ancestor_of(marker);

        let up = state.nodes().map(|it| it.id).filter(|it| state.is_up(*it));
        let (node, marker) = up
            .filter_map(|node| Some((node, self.lineage_on(node, volume)?)))
            .max_by_key(|(_, marker)| marker.rank())?;
        is_later(marker).then_some(node)
    }

    /// Whether the primary's folder isn't the one that a standby has copied. That one has a marker.
    pub(super) fn has_lost_marker(&self, state: &State, node: NodeId, volume: &VolumeName) -> bool {
        let mut standbys = state.standbys_of(volume);
        let was_copied = standbys.any(|it| it.primary == node && self.content_of(it.id).is_some());

        was_copied && self.live_lineage(state, volume).is_none()
    }

    /// Returns the report on this version of an order.
    pub(crate) fn report_on(&self, id: SnapshotId, version: Version) -> Option<&ReplicationReport> {
        self.last_report_on(id).filter(|it| it.version == version)
    }

    /// Returns what this leader has last heard about a snapshot, under whichever order.
    pub(crate) fn last_report_on(&self, id: SnapshotId) -> Option<&ReplicationReport> {
        self.replications.get(&id).map(|it| &it.report)
    }

    pub(crate) fn content_of(&self, id: SnapshotId) -> Option<&SnapshotContent> {
        self.last_report_on(id)?.content.as_ref()
    }

    /// The standby has everything that was written before this time.
    pub(crate) fn synced(&self, id: SnapshotId) -> Option<Synced> {
        self.replications.get(&id)?.synced
    }

    pub(crate) fn replication_progress_at(&self, id: SnapshotId) -> Timestamp {
        let received = self.replications.get(&id);
        received.map_or(self.leader_since, |it| it.progress_at)
    }

    /// Returns an epoch that no data has reached. After a recovery, the state may lack some.
    pub(crate) fn next_epoch(&self, state: &State) -> u64 {
        let contents = self
            .replications
            .values()
            .filter_map(|it| it.report.content.as_ref());
        let markers = self
            .inventories
            .values()
            .flat_map(|it| it.lineages.values());
        let epochs = contents
            .map(SnapshotContent::epoch)
            .chain(markers.map(|it| it.epoch));

        let next = state.next_epoch();
        let last = epochs.filter(|it| *it < next + FORGOTTEN_EPOCHS_MAX).max();
        next.max(last.map_or(0, |it| it + 1))
    }
}
