//! The one rule by which skep deletes a snapshot without being asked.
//!
//! Only an ancestor of the live data expires, and only once newer snapshots have taken its place.
//! No clock is involved, so nothing expires while the data doesn't change or its primary is down.

use super::is_up;
use crate::planner::draft::Draft;
use crate::state::restore_points::PointCopy;
use crate::state::snapshots::{Snapshot, SnapshotChange};
use common::volume::VolumeName;
use common::volume::lineage::Relation;
use common::volume::snapshot::{SnapshotContent, SnapshotKind};

/// An ancestor expires when so many newer ones are daily snapshots, or of its own kind. So many
/// moves don't push out the daily snapshots, and two days push out what the moves have left.
const SUCCESSORS: usize = 2;

pub(super) fn remove_expired(draft: &mut Draft<'_>) {
    let state = draft.state;
    let present = Vec::from_iter(state.snapshots().filter_map(|it| if_present(draft, it)));

    for candidate in &present {
        let is_replaced =
            is_duplicate(draft, candidate, &present) || is_outdated(draft, candidate, &present);
        if is_replaced && !is_pinned(draft, candidate.snapshot) {
            draft.push(SnapshotChange::Remove(candidate.snapshot.id).into());
        }
    }
}

/// Compares a snapshot with the live data, as the primary has last reported that.
pub(crate) fn relation_to_live_data(draft: &Draft<'_>, content: &SnapshotContent) -> Relation {
    content.relation_to(|it| draft.reported.live_lineage(draft.state, it))
}

/// A snapshot that its node has flushed, and still has.
struct Present<'a> {
    snapshot: &'a Snapshot,
    content: &'a SnapshotContent,
}

fn if_present<'a>(draft: &Draft<'a>, snapshot: &'a Snapshot) -> Option<Present<'a>> {
    let content = snapshot.content()?;
    let report = draft.reported.report_on(snapshot.id, snapshot.version)?;

    // A node that is down would delete its snapshot on its return, whatever has happened since.
    let is_present = is_up(draft, snapshot.node)
        && report.failure.is_none()
        && report.content.as_ref() == Some(content);
    is_present.then_some(Present { snapshot, content })
}

/// Data that was replaced without having changed is not listed twice.
///
/// A copy on another node protects against the loss of a disk. So it only goes if the live data
/// descends from it, and a standby has taken over that job.
fn is_duplicate(draft: &Draft<'_>, candidate: &Present<'_>, present: &[Present<'_>]) -> bool {
    let is_leftover = |it: &Snapshot| {
        matches!(
            it.kind,
            SnapshotKind::FormerPrimary | SnapshotKind::FormerStandby
        )
    };
    let order = |it: &Snapshot| (is_leftover(it), it.version, it.id);

    let is_protected = relation_to_live_data(draft, candidate.content) == Relation::Ancestor
        && has_complete_standby(draft, candidate.snapshot);

    let is_original = |other: &Present<'_>| {
        order(other.snapshot) < order(candidate.snapshot)
            && (other.snapshot.node == candidate.snapshot.node || is_protected)
            && other.content.has_same_data_as(candidate.content)
    };
    is_leftover(candidate.snapshot) && present.iter().any(is_original)
}

fn has_complete_standby(draft: &Draft<'_>, snapshot: &Snapshot) -> bool {
    let standbys = draft.state.standbys();
    standbys
        .filter(|it| it.overlaps(&snapshot.volumes))
        .any(|it| draft.reported.content_of(it.id).is_some())
}

fn is_outdated(draft: &Draft<'_>, candidate: &Present<'_>, present: &[Present<'_>]) -> bool {
    let is_successor = |other: &&Present<'_>| {
        [SnapshotKind::Daily, candidate.snapshot.kind].contains(&other.snapshot.kind)
            && candidate.content.is_ancestor_of(other.content)
            && !other.content.is_ancestor_of(candidate.content)
            && !is_duplicate(draft, other, present)
            && relation_to_live_data(draft, other.content) == Relation::Ancestor
    };

    candidate
        .snapshot
        .volumes
        .iter()
        .all(|it| has_working_primary(draft, it))
        && relation_to_live_data(draft, candidate.content) == Relation::Ancestor
        && present.iter().filter(is_successor).count() >= SUCCESSORS
}

fn has_working_primary(draft: &Draft<'_>, volume: &VolumeName) -> bool {
    draft.state.primary(volume).is_some_and(|primary| {
        is_up(draft, primary) && draft.reported.volume_failure(primary, volume).is_none()
    })
}

/// Whether an operation or a rollback needs the snapshot.
fn is_pinned(draft: &Draft<'_>, snapshot: &Snapshot) -> bool {
    let state = draft.state;
    state.is_snapshot_in_use(snapshot.id)
        || state.is_from_last_upgrade(&PointCopy::Snapshot(snapshot.id))
        || snapshot
            .volumes
            .iter()
            .any(|it| state.operation_on(it).is_some())
}
