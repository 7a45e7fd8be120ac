//! What a recovered state does not know about the volumes.
//!
//! After `skep restore` or `skep recover`, the state may be old. A volume may have
//! moved since, so any copy may be its newest data, also one that the state does not list. So the
//! copies of moves no longer expire, and each node is searched once for the volumes of the others.
//!
//! A replication in that state may have been installed since. It must not be installed again,
//! because the data that it has set aside is named after it. So what was under way ends, and a
//! standby syncs only once the search has shown that it is still one.

use super::State;
use super::homes::{self, Tie};
use super::outcome::Conflict;
use super::volume_groups;
use common::volume::kept::{KEPT_FOR, Kept, KeptReason};
use common::volume::replication::{Replication, ReplicationStep};
use common::volume::{Volume, VolumeHolderPhase, VolumeName, VolumeOptions};
use common::{NodeId, ReplicationId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A node reports its unlisted copies by itself, and may do so until this long after its search.
const REPORT_LIMIT: Duration = Duration::from_secs(3_600);
/// These two keep a hostile node from filling the state.
const COPIES_PER_NODE_MAX: usize = 128;
const NAME_BYTES_PER_COPY_MAX: usize = 4_096;

/// The last recovery of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// The time of the state with which the cluster has continued.
    at: Timestamp,

    /// The volumes that had a home then.
    volumes: BTreeSet<VolumeName>,
    searched_at: BTreeMap<NodeId, Timestamp>,
    /// The state has all committed changes, so the kept copies in it are what it says.
    is_current: bool,
}

impl State {
    /// Whether the node has yet to report its volumes after a recovery. That includes a machine
    /// that joins within a week, because it may have been a member after the backup.
    pub(crate) fn awaits_search(&self, node: NodeId) -> bool {
        let (Some(recovery), Some(node)) = (&self.tables.recovery, self.node(node)) else {
            return false;
        };
        node.created.at < recovery.at + KEPT_FOR && !recovery.searched_at.contains_key(&node.id)
    }

    /// Whether a copy that the node has without an order may be from the time that the state lacks.
    pub(crate) fn may_list_copy(
        &self,
        node: NodeId,
        id: ReplicationId,
        volumes: &BTreeSet<VolumeName>,
        now: Timestamp,
    ) -> bool {
        let Some(recovery) = &self.tables.recovery else {
            return false;
        };

        let is_in_time = match recovery.searched_at.get(&node) {
            Some(at) => self.node(node).is_some() && now < *at + REPORT_LIMIT,
            None => self.awaits_search(node),
        };
        let is_known = self.replications().any(|it| {
            it.id == id
                || it
                    .rescue
                    .as_ref()
                    .is_some_and(|rescue| rescue.kept_as == id)
        });

        let names: String = volumes.iter().map(VolumeName::as_str).collect();
        let copy_count = self.replications().filter(|it| it.target == node).count();
        let is_harmless = copy_count < COPIES_PER_NODE_MAX
            && names.len() <= NAME_BYTES_PER_COPY_MAX
            && !names.contains(char::is_control);

        is_in_time && !is_known && is_harmless && !volumes.is_disjoint(&recovery.volumes)
    }

    /// Describes what a replication has installed although it was aborted. If a recovery has
    /// aborted it, tasks may have run with that data for a long time.
    pub(super) fn kept_after_abort(&self, replication: &Replication, kept: Kept) -> Kept {
        let recovery = self.tables.recovery.as_ref();
        if recovery.is_none_or(|it| it.at < replication.since.at) {
            return kept;
        }

        let main_volume = volume_groups::main_volume(&replication.volumes);
        self.kept_of_home(main_volume, KeptReason::Recovered, replication.target)
    }

    pub(crate) fn nodes_to_search(&self) -> Vec<NodeId> {
        if self.tables.recovery.is_none() {
            return Vec::new();
        }
        self.nodes()
            .map(|it| it.id)
            .filter(|it| self.awaits_search(*it))
            .collect()
    }

    /// Returns the volumes that may have moved to the node in the time that the state lacks.
    pub(crate) fn volumes_to_search(&self, node: NodeId) -> BTreeSet<VolumeName> {
        let Some(recovery) = &self.tables.recovery else {
            return BTreeSet::new();
        };
        let is_in_doubt = |volume: &Volume| {
            let holder = volume.holders.get(&node);
            let is_recorded_since = holder.is_some_and(|it| it.since.at > recovery.at);
            let is_beside_home = volume.home_node().is_some_and(|it| it != node);
            let is_known = recovery.is_current && holder.is_some_and(|it| it.kept.is_some());

            is_beside_home
                && !is_recorded_since
                && !is_known
                && !self.is_own_data_of(node, &volume.name)
        };

        let mut names = recovery.volumes.clone();
        names.retain(|name| self.volume(name).is_some_and(|it| is_in_doubt(it)));
        names
    }

    /// Whether a task writes to the volume on this node, such as a second replica.
    fn is_own_data_of(&self, node: NodeId, name: &VolumeName) -> bool {
        self.tasks_on(node)
            .filter(|it| !it.status.state.is_terminal())
            .flat_map(|it| homes::volumes_of_task(self, it))
            .any(|it| it.name == *name && it.source.is_writable && it.tie != Tie::Home)
    }
}

// Mutations: only `apply` and the recovery of a cluster call these methods.
impl State {
    pub(crate) fn record_recovery(&mut self) {
        self.interrupt_home_changes();
        self.keep_all_copies();
        self.lift_all_leases();
        // They may have ended long ago, and must not start old containers on newer data.
        self.tables.compose_takeovers.clear();
        self.override_all_commits();

        let volumes: BTreeSet<VolumeName> = self
            .volumes()
            .filter(|it| it.home.is_some() && it.is_data())
            .map(|it| it.name.clone())
            .collect();
        self.tables.recovery = (!volumes.is_empty()).then(|| {
            Arc::new(Recovery {
                at: self.clock().at,
                volumes,
                searched_at: BTreeMap::new(),
                is_current: false,
            })
        });
    }

    pub(crate) fn trust_recovered_state(&mut self) {
        if let Some(recovery) = &mut self.tables.recovery {
            Arc::make_mut(recovery).is_current = true;
        }
    }

    fn keep_all_copies(&mut self) {
        let names: Vec<VolumeName> = self.volumes().map(|it| it.name.clone()).collect();

        for name in &names {
            self.start_timeline(name);

            let holders = self
                .volume_mut(name)
                .into_iter()
                .flat_map(|it| it.holders.values_mut());
            for holder in holders.filter(|it| it.phase == VolumeHolderPhase::Leaving) {
                holder.phase = VolumeHolderPhase::Kept;
            }
        }
    }

    /// Makes a kept copy of what the node has without an order. It names only `outer` volumes.
    pub(super) fn list_copy(
        &mut self,
        node: NodeId,
        id: ReplicationId,
        outer: &BTreeSet<VolumeName>,
    ) -> Result<(), Conflict> {
        if !self.may_list_copy(node, id, outer, self.clock().at) {
            return Err(Conflict::Outdated);
        }

        // A volume may have been added to the group in the time that the state lacks.
        for name in outer {
            self.add_record(name, &VolumeOptions::default());
        }

        let mut volumes = outer.clone();
        for group in volume_groups::groups(self)
            .into_iter()
            .filter(|it| !it.volumes.is_disjoint(outer))
        {
            let is_inside =
                |name: &VolumeName| outer.iter().any(|it| homes::contains_path(it, name));
            volumes.extend(group.volumes.into_iter().filter(is_inside));
        }

        let copy = Replication {
            id,
            volumes,
            source: outer.iter().find_map(|it| self.home(it)).unwrap_or(node),
            target: node,
            standby: None,
            restore: None,
            kept: Some(self.kept_now(id, KeptReason::Recovered, node)),
            is_behind: false,
            is_set_aside: false,
            rescue: None,
            step: ReplicationStep::Kept,
            since: self.clock(),
            version: self.version(),
        };
        self.enter_step(copy, ReplicationStep::Kept);
        Ok(())
    }

    /// Lists what was `found` on the node as kept copies.
    pub(super) fn record_search(
        &mut self,
        node: NodeId,
        found: &BTreeSet<VolumeName>,
        used_up: &BTreeSet<ReplicationId>,
    ) -> Result<(), Conflict> {
        if !self.awaits_search(node) {
            return Err(Conflict::Outdated);
        }

        // The volumes of a group are one copy, so that one command puts all of them to use.
        let groups = volume_groups::groups(self);
        for name in found.intersection(&self.volumes_to_search(node)) {
            let group = groups.iter().find(|it| it.volumes.contains(name));
            let main_volume = group.map_or(name, |it| it.name());

            let mut kept = self.kept_of_home(main_volume, KeptReason::Recovered, node);

            // Most likely it is still the copy that the state knows, which must not look new.
            if let Some(known) = self.volume(name).and_then(|it| it.holders.get(&node)?.kept) {
                kept.time = known.time;
                kept.size_bytes = known.size_bytes;
            }
            self.set_kept_in_place(name, node, Some(kept));
        }

        self.resume_standbys(node, used_up);

        let now = self.clock().at;
        if let Some(recovery) = &mut self.tables.recovery {
            Arc::make_mut(recovery).searched_at.insert(node, now);
        }
        Ok(())
    }
}
