//! The snapshots as users see them, and the proof that live data is older than one of them.

use super::ClusterView;
use super::data::group_problem;
use super::diagnosis::remedy;
use super::volume_views::presence;
use crate::planner::draft::Draft;
use crate::planner::replications::{expiry, failover};
use crate::requests::snapshots::{remove, restore};
use crate::state::lookup::node_name;
use crate::state::snapshots::{Snapshot, SnapshotState};
use crate::state::standbys::Standby;
use crate::state::volume_groups::{VolumeGroup, main_volume};
use common::command::VolumeRestore;
use common::formats::text::quoted;
use common::status::problem::{Problem, ProblemKind};
use common::status::volume::{SnapshotStatus, SnapshotView};
use common::status::{Remedy, RemedyAction};
use common::volume::VolumeName;
use common::volume::lineage::{Lineage, Relation};
use common::volume::replication::FailureKind;
use common::volume::snapshot::SnapshotContent;
use common::{IdGen, NodeId, SnapshotId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A standby may report a new snapshot before the primary has reported the marker that counts it.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// Returns the snapshots on all nodes, each volume's oldest first, and then those of the standbys.
pub fn snapshots(view: ClusterView<'_>) -> Vec<SnapshotView> {
    let mut listed = Vec::from_iter(view.state.snapshots().filter(|it| it.is_listed()));
    listed.sort_by_cached_key(|it| {
        let rank = it.content().map(SnapshotContent::rank);
        (main_volume(&it.volumes), rank.is_none(), rank, it.version)
    });

    view.with_draft(|draft| {
        let of_snapshots = listed.iter().map(|it| of_snapshot(draft, it));
        let of_standbys = view.state.standbys().filter_map(|it| of_standby(draft, it));
        of_snapshots.chain(of_standbys).collect()
    })
}

/// Returns the problem if the live data doesn't descend from a snapshot, and no failover, restore
/// or user has decided so.
pub(super) fn of_old_data(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Problem> {
    let state = view.state;
    let newer = state
        .snapshots()
        .filter(|it| is_newer_than_live_data(view, group, it));
    let newer = Vec::from_iter(newer);

    let is_settled = |it: &&Snapshot| view.now.at.since(it.since) >= REPORTED_WITHIN;
    if !newer.iter().any(is_settled) {
        return None;
    }
    let newest = newer
        .iter()
        .max_by_key(|it| it.content().map(SnapshotContent::rank))?;

    let name = newest.volumes.intersection(&group.volumes).next()?;
    let live = format!("{name} on {}", state.holder_name(name, group.primary));
    let saved = format!(
        "snapshot {} on {}",
        newest.id,
        node_name(state, newest.node)
    );

    let summary = match view.reported.live_lineage(state, name) {
        Some(_) => format!("{live} lacks changes that {saved} has"),
        None => format!("{live} has no record of {saved}, which may be newer"),
    };
    let mut problem =
        group_problem(ProblemKind::OldData, group, summary).because(OLD_DATA_CAUSE.to_owned());

    if view.with_draft(|draft| can_restore(draft, newest.id, name)) {
        let command = format!("skep snapshot restore {} {}", quoted(name), newest.id);
        problem.remedies.push(remedy(
            "restore that snapshot, which lacks the latest changes to the current data",
            command,
        ));
    }
    problem.remedies.push(keep_live_data(name));
    Some(problem)
}

const OLD_DATA_CAUSE: &str = "its folder was replaced, its node started from an old disk image, or the cluster was recovered";

/// Returns the remedy for lost data that loses the least, if that is a snapshot.
pub(super) fn use_newest(view: ClusterView<'_>, volume: &VolumeName) -> Option<Remedy> {
    let snapshot = view.with_draft(|draft| {
        let snapshot = failover::newer_snapshot(draft, volume)?;
        can_restore(draft, snapshot.id, volume).then_some((snapshot.id, snapshot.node))
    });
    let (id, node) = snapshot?;

    Some(remedy(
        format!(
            "restore the newest snapshot, which is on {}",
            node_name(view.state, node)
        ),
        format!("skep snapshot restore {} {id}", quoted(volume)),
    ))
}

pub(super) fn keep_live_data(volume: &VolumeName) -> Remedy {
    let volume = volume.to_string();
    RemedyAction::AcceptLoss { volume }.remedy("keep the current data")
}

fn is_newer_than_live_data(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    snapshot: &Snapshot,
) -> bool {
    let is_newer = |(name, lineage): (&VolumeName, &Lineage)| {
        let recorded = view
            .state
            .volume(name)
            .filter(|_| group.volumes.contains(name));
        let Some(volume) = recorded else {
            return false;
        };

        // Only a marker is proof. That files have changed since follows from their times.
        let saved = lineage.counted();
        if saved.epoch < volume.epoch || saved.branches.is_empty() {
            return false;
        }

        match view.reported.live_lineage(view.state, name) {
            Some(live) => {
                saved.epoch >= live.epoch && saved.relation_to(live) == Relation::Diverged
            }
            // The data that the snapshot came from had a marker, so this is another folder.
            None => has_reported_markers(view, group.primary),
        }
    };

    snapshot
        .content()
        .is_some_and(|it| it.lineages.iter().any(is_newer))
}

/// A node without markers sends no report about them.
fn has_reported_markers(view: ClusterView<'_>, node: NodeId) -> bool {
    let up_since = view.state.node(node).map(|it| it.status.since.at);
    let since = up_since.unwrap_or_default().max(view.reported.leader_since);

    view.reported.is_up_to_date(node) && view.now.at.since(since) >= REPORTED_WITHIN
}

fn of_snapshot(draft: &Draft<'_>, snapshot: &Snapshot) -> SnapshotView {
    let report = draft.reported.report_on(snapshot.id, snapshot.version);
    let failure = report.and_then(|it| it.failure.as_ref());

    let status = match &snapshot.state {
        SnapshotState::Complete(_) if report.is_some_and(|it| it.content.is_none()) => {
            SnapshotStatus::Missing
        }
        SnapshotState::Complete(content) => match expiry::relation_to_live_data(draft, content) {
            Relation::Ancestor => SnapshotStatus::Ancestor,
            Relation::Unknown => SnapshotStatus::Unknown,
            Relation::Diverged => SnapshotStatus::Diverged,
        },
        SnapshotState::Requested { .. }
        | SnapshotState::InPlace
        | SnapshotState::Unreported
        | SnapshotState::Removing => SnapshotStatus::Pending,
    };

    SnapshotView {
        time: snapshot.time,
        size_bytes: snapshot.content().map(|it| it.size_bytes),
        kind: snapshot.kind.to_string(),
        status,
        failure: failure.map(|it| it.text.clone()).unwrap_or_default(),
        ..common_part(draft, snapshot.id, snapshot.node, &snapshot.volumes)
    }
}

/// Returns `None` while the standby is known to have no snapshot.
fn of_standby(draft: &Draft<'_>, standby: &Standby) -> Option<SnapshotView> {
    let report = draft.reported.last_report_on(standby.id);
    if report.is_some_and(|it| it.content.is_none()) {
        return None;
    }

    // Its last sync says more than the primary's report, which may lag behind it.
    let status = match report.map(|it| (it.is_done, it.failure.as_ref().map(|it| it.kind))) {
        Some((_, Some(FailureKind::Diverged))) => SnapshotStatus::Diverged,
        Some((true, _)) => SnapshotStatus::Ancestor,
        Some((false, _)) | None => SnapshotStatus::Unknown,
    };

    Some(SnapshotView {
        time: draft.reported.synced(standby.id).map(|it| it.wall),
        size_bytes: draft
            .reported
            .content_of(standby.id)
            .map(|it| it.size_bytes),
        kind: SnapshotView::OF_STANDBY.to_owned(),
        status,
        ..common_part(draft, standby.id, standby.node, &standby.volumes)
    })
}

fn common_part(
    draft: &Draft<'_>,
    id: SnapshotId,
    node: NodeId,
    volumes: &BTreeSet<VolumeName>,
) -> SnapshotView {
    SnapshotView {
        id,
        volumes: volumes.clone(),
        node_name: node_name(draft.state, node),
        presence: presence(draft.state, node),
        time: None,
        size_bytes: None,
        kind: String::new(),
        status: SnapshotStatus::Unknown,
        failure: String::new(),
        can_restore: can_restore(draft, id, main_volume(volumes)),
        can_remove: remove(draft, &id.to_string()).is_ok(),
    }
}

fn can_restore(draft: &Draft<'_>, id: SnapshotId, volume: &VolumeName) -> bool {
    let request = VolumeRestore {
        volume: volume.to_string(),
        snapshot: Some(id.to_string()),
        ..VolumeRestore::default()
    };
    let proposal = restore(draft, &request, &mut IdGen::from_seed(0));
    proposal.is_ok_and(|it| draft.state.dry_run(it.changes).is_ok())
}
