//! The kept copies of the cluster, and the timelines of its volumes ([`common::volume::kept`]).
//!
//! A kept copy is recorded in one of two places. If it is in the volume's own place on a node, such
//! as on a former home, it is a holder of the volume. Otherwise it is a replication that no longer
//! syncs. Users and the planner see both as a [`KeptCopy`].

use crate::state::change::{Change, VolumeChange};
use crate::state::replications::ReplicationChange;
use crate::state::{State, homes};
use common::volume::kept::{Kept, KeptReason};
use common::volume::replication::{Replication, ReplicationStep};
use common::volume::{
    UndoneWrites, Volume, VolumeHolderPhase, VolumeKind, VolumeName, VolumeOptions,
};
use common::{IdGen, NodeId, ReplicationId, Version, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A volume remembers so many returns to earlier data. Snapshots have usually expired by then.
const UNDONE_WRITES_MAX: usize = 64;

/// Data on one node that is neither in use nor a standby, such as on a former home.
#[derive(Debug, Clone)]
pub struct KeptCopy<'a> {
    pub kept: Kept,
    pub node: NodeId,
    pub volumes: BTreeSet<VolumeName>,
    /// It is `None` if the data is in the volumes' own places on the node.
    pub replication: Option<&'a Replication>,
}

/// Why the data in use and its standbys are kept when other data takes their place.
#[derive(Debug, Clone, Copy)]
pub(super) struct DisplacedReasons {
    pub(super) of_data: KeptReason,
    pub(super) of_standbys: KeptReason,
}

impl KeptCopy<'_> {
    /// Whether the data in use descends from this copy.
    pub fn is_ancestor(&self, state: &State) -> bool {
        let is_of_timeline = |name| {
            state
                .volume(name)
                .is_some_and(|it| it.home.is_some() && it.timeline_start < self.kept.version)
        };
        self.kept.reason.continues_timeline() && self.volumes.iter().all(is_of_timeline)
    }

    /// Returns the bind mounts that are in their own places. skep deletes nothing there, because
    /// other programs may use these paths.
    pub(crate) fn paths_in_place(&self) -> impl Iterator<Item = &VolumeName> {
        self.volumes
            .iter()
            .filter(|it| self.replication.is_none() && it.kind() != VolumeKind::Named)
    }

    /// Whether `other` may be a folder in this copy. A bind mount is set aside beside its path, so
    /// the copy of an inner one goes along when the outer one is set aside.
    pub(crate) fn may_contain(&self, other: &KeptCopy<'_>) -> bool {
        let (Some(outer), Some(inner)) = (self.replication, other.replication) else {
            return false;
        };
        let is_inside = |path| {
            !inner.volumes.contains(path)
                && inner
                    .volumes
                    .iter()
                    .any(|it| homes::contains_path(path, it))
        };

        outer.is_set_aside
            && inner.is_set_aside
            && self.node == other.node
            && outer.volumes.iter().any(is_inside)
    }

    /// Returns the changes that delete it.
    pub(crate) fn removal(&self) -> Vec<Change> {
        if let Some(replication) = self.replication {
            return vec![ReplicationChange::step(
                replication,
                ReplicationStep::Removing,
            )];
        }

        let remove = |volume: &VolumeName| {
            Change::Volume(VolumeChange::Remove {
                volume: volume.clone(),
                nodes: [self.node].into(),
            })
        };
        self.volumes.iter().map(remove).collect()
    }
}

impl State {
    /// Returns all kept copies, in the order in which they were kept.
    pub fn kept_copies(&self) -> Vec<KeptCopy<'_>> {
        let mut in_place: BTreeMap<(ReplicationId, NodeId), KeptCopy<'_>> = BTreeMap::new();
        for volume in self.volumes() {
            for node in volume.holders.keys().copied() {
                let Some(kept) = self.kept_in_place(volume, node) else {
                    continue;
                };

                let new = KeptCopy {
                    kept,
                    node,
                    volumes: BTreeSet::new(),
                    replication: None,
                };
                in_place
                    .entry((kept.id, node))
                    .or_insert(new)
                    .volumes
                    .insert(volume.name.clone());
            }
        }

        let mut copies: Vec<KeptCopy<'_>> = in_place.into_values().collect();
        copies.extend(self.replications().filter_map(of_replication));
        copies.sort_by_key(|it| (it.kept.version, it.kept.id));
        copies
    }

    /// Returns the copies that may be newer than the data in use, until a user has decided.
    pub(crate) fn copies_in_doubt(&self, name: &VolumeName) -> Vec<KeptCopy<'_>> {
        let mut copies = self.kept_copies();
        copies.retain(|it| it.kept.reason.may_be_newer() && it.volumes.contains(name));
        copies
    }

    /// Returns `None` unless what the node has in the volume's place is a kept copy.
    pub fn kept_in_place(&self, volume: &Volume, node: NodeId) -> Option<Kept> {
        let holder = volume.holders.get(&node)?;
        let is_candidate = holder.phase == VolumeHolderPhase::Kept
            && volume.is_data()
            && volume.home_node() != Some(node);
        if !is_candidate {
            return None;
        }
        if holder.kept.is_some() {
            return holder.kept;
        }

        self.is_unused_beside_home(volume, node).then(|| Kept {
            id: id_in_place(&volume.name, node, holder.since.at.0),
            reason: KeptReason::Found,
            time: None,
            size_bytes: None,
            since: holder.since.at,
            version: Version::default(),
        })
    }

    /// Whether the node still has the data that it had as the volume's home.
    pub(crate) fn is_former_home(&self, volume: &VolumeName, node: NodeId) -> bool {
        let holder = self.volume(volume).and_then(|it| it.holders.get(&node));
        holder.is_some_and(|it| it.kept.is_some())
    }

    /// Whether the node has a kept copy in the volume's place that was an ancestor at first.
    pub(crate) fn may_expire_on(&self, volume: &VolumeName, node: NodeId) -> bool {
        let kept = self
            .volume(volume)
            .and_then(|it| it.holders.get(&node)?.kept);
        kept.is_some_and(|it| it.reason.continues_timeline())
    }

    /// Returns `usual` for both, unless the `chosen` files are those from before a forgotten move.
    /// Then whatever may have the writes since that move takes over the doubt.
    pub(super) fn displaced_reasons(
        &self,
        name: &VolumeName,
        chosen: Option<Kept>,
        usual: KeptReason,
    ) -> DisplacedReasons {
        let mut reasons = DisplacedReasons {
            of_data: usual,
            of_standbys: usual,
        };
        let (Some(chosen), Some(volume)) = (chosen, self.volume(name)) else {
            return reasons;
        };

        // A copy that has just taken over the doubt does not pass it back, or it would never end.
        if chosen.reason != KeptReason::MoveForgotten || chosen.version >= volume.timeline_start {
            return reasons;
        }

        // The data in use is that of the old image, unless a failover or a user has replaced it.
        let at_home = volume.home_node().and_then(|it| volume.holders.get(&it));
        if at_home.is_some_and(|it| it.since.at > chosen.since) {
            reasons.of_data = chosen.reason;
        } else {
            reasons.of_standbys = chosen.reason;
        }
        reasons
    }

    /// Describes data that becomes a kept copy now, and that `writer` has last written to.
    pub(super) fn kept_now(&self, id: ReplicationId, reason: KeptReason, writer: NodeId) -> Kept {
        let down = self.node(writer).filter(|it| it.status.state.is_down());
        let last_write = down.map_or(self.clock(), |it| it.status.since).wall;
        let is_found = matches!(reason, KeptReason::Found | KeptReason::Recovered);

        Kept {
            id,
            reason,
            time: (!is_found).then_some(last_write),
            size_bytes: None,
            since: self.clock().at,
            version: self.version(),
        }
    }

    /// Like [`State::kept_now`], for what the `home` has in the place of this volume.
    pub(super) fn kept_of_home(
        &self,
        volume: &VolumeName,
        reason: KeptReason,
        home: NodeId,
    ) -> Kept {
        self.kept_now(id_in_place(volume, home, self.version().0), reason, home)
    }
}

// Mutations: only `apply` and the recovery of a cluster call these methods.
impl State {
    /// Call this whenever the data in use may lack something that was there before. From now on,
    /// only a user removes the copies that were kept so far.
    pub(super) fn start_timeline(&mut self, name: &VolumeName) {
        self.record_milestone();

        let version = self.version();
        if let Some(volume) = self.volume_mut(name) {
            volume.timeline_start = version;
        }
    }

    /// Call this when other data, or none, takes the place of the volume's data.
    pub(super) fn replace_data(&mut self, name: &VolumeName, reason: KeptReason) {
        self.start_timeline(name);
        self.keep_standbys(name, reason);

        if let Some(volume) = self.volume_mut(name) {
            volume.lost_writes = None;
        }
    }

    /// Call this when a user has chosen the data that is now in use, which is from this time.
    pub(super) fn record_going_back(&mut self, name: &VolumeName, time: Option<WallTime>) {
        let undone_at = self.clock().wall;
        let (Some(volume), Some(after)) = (self.volume_mut(name), time) else {
            return;
        };

        if volume.undone_writes.len() >= UNDONE_WRITES_MAX {
            volume.undone_writes.remove(0);
        }
        volume.undone_writes.push(UndoneWrites { after, undone_at });
    }

    /// Call this when the home may have started from an image that is older than the last move.
    pub(super) fn doubt_last_move(&mut self, name: &VolumeName) {
        self.start_timeline(name);

        let holders = self
            .volume_mut(name)
            .into_iter()
            .flat_map(|it| it.holders.values_mut());
        let last = holders
            .filter_map(|it| it.kept.as_mut())
            .max_by_key(|it| it.version);
        if let Some(kept) = last.filter(|it| it.reason == KeptReason::Moved) {
            kept.reason = KeptReason::MoveForgotten;
        }
    }

    /// Call this when a standby has replaced a home without data, as with a new card. Such a home
    /// has forgotten its move too, but had no older data that the standby could have followed.
    pub(super) fn end_doubt_about_move(&mut self, name: &VolumeName) {
        let doubts = self.copies_in_doubt(name);
        if doubts
            .iter()
            .all(|it| it.kept.reason == KeptReason::MoveForgotten)
        {
            self.end_doubt(name);
        }
    }

    /// Call this when a user has confirmed the data in use. The other copies stay.
    ///
    /// To put one copy to use is no confirmation: users try them, and another may be newer.
    pub(super) fn end_doubt(&mut self, name: &VolumeName) {
        let ids: BTreeSet<ReplicationId> = self
            .copies_in_doubt(name)
            .iter()
            .map(|it| it.kept.id)
            .collect();
        if ids.is_empty() {
            return;
        }

        let volumes = self.tables.volumes.values_mut().map(Arc::make_mut);
        let in_place = volumes
            .flat_map(|it| it.holders.values_mut())
            .filter_map(|it| it.kept.as_mut());
        let replications = Arc::make_mut(&mut self.tables.replications)
            .by_id
            .values_mut();
        let elsewhere = replications.filter_map(|it| it.kept.as_mut());

        for kept in in_place.chain(elsewhere).filter(|it| ids.contains(&it.id)) {
            kept.reason = KeptReason::Found;
        }
    }

    /// Records that the node has data in the volume's place, and whether that is a kept copy.
    pub(super) fn set_kept_in_place(
        &mut self,
        name: &VolumeName,
        node: NodeId,
        kept: Option<Kept>,
    ) {
        self.record_milestone();

        let since = self.clock();
        let volume = self.add_holder(
            name,
            &VolumeOptions::default(),
            node,
            VolumeHolderPhase::Kept,
        );

        let holder = volume.holders.get_mut(&node).expect("it was just added");
        holder.kept = kept;
        holder.since = since;
    }
}

/// Returns `None` unless the replication is a kept copy now.
pub(crate) fn of_replication(replication: &Replication) -> Option<KeptCopy<'_>> {
    if replication.step != ReplicationStep::Kept {
        return None;
    }

    Some(KeptCopy {
        kept: replication.kept?,
        node: replication.target,
        volumes: replication.volumes.clone(),
        replication: Some(replication),
    })
}

/// Other data in the same place gets another ID, so that a repeated command cannot remove it.
fn id_in_place(volume: &VolumeName, node: NodeId, moment: u64) -> ReplicationId {
    let words = volume
        .as_str()
        .bytes()
        .map(u64::from)
        .chain([node.0, moment]);
    ReplicationId(words.fold(0, |hash, word| IdGen::from_seed(hash ^ word).next_u64()))
}
