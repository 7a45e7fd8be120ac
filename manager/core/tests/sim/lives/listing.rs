//! What skep lists, and which rows are in that.

use super::Life;
use super::cards::Data;
use super::ledger::Copies;
use super::steps::DiskFault;
use crate::checks::Rule;
use common::volume::lineage::Lineage;
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{NodeId, SnapshotId};
use manager_core::state::snapshots::SnapshotState;

impl Life {
    /// Returns for each row whether it is in the live data, or in one of these copies.
    ///
    /// What a member has on its disk counts before it has been reported, because
    /// [`Life::check_all_snapshots_are_listed`] makes sure that it will be.
    pub(super) fn listed_rows(&self, copies: Copies) -> Vec<bool> {
        let state = self.world.log.state();
        let mut listed = vec![false; self.ledger.row_count()];
        let mut add = |rows: &[u32]| rows.iter().for_each(|it| listed[*it as usize] = true);

        for (node, card) in &self.cards {
            let is_member = state.node(*node).is_some();

            for (name, data) in &card.places {
                let phase = state.volume(name).and_then(|it| it.phase_on(*node));
                let is_found = phase.is_none() && is_member && data.marker.is_some();
                let may_go = copies == Copies::Lasting && self.will_expire(*node, name, data);

                let is_listed =
                    self.is_listed(*node, name) || (is_found && state.primary(name).is_some());
                if is_listed && !may_go {
                    add(&data.rows);
                }
            }

            for (id, stored) in card
                .snapshots
                .iter()
                .filter(|(id, _)| is_member && !self.is_doomed(**id))
            {
                let is_temporary = state
                    .volume_operation(*id)
                    .is_some_and(|it| it.restore().is_some());

                for (name, rows) in &stored.rows {
                    let lineage = &stored.content.lineages[name];
                    let may_go = match state.standby(*id) {
                        Some(_) => self.may_follow(name, &lineage.counted()),
                        None => is_temporary || self.is_ancestor(name, lineage),
                    };
                    if copies == Copies::All || !may_go {
                        add(rows);
                    }
                }
            }
        }
        listed
    }

    /// Call this when the cluster has had time to settle.
    pub(super) fn check_all_snapshots_are_listed(&mut self) {
        let state = self.world.log.state();
        let mut hidden = Vec::new();

        for (node, card) in self.cards.iter().filter(|(node, _)| state.is_up(**node)) {
            for (id, stored) in &card.snapshots {
                let is_known = state.snapshot(*id).is_some()
                    || state.standby(*id).is_some()
                    || state.volume_operation(*id).is_some();
                if !is_known && stored.rows.values().any(|it| !it.is_empty()) {
                    hidden.push(format!("{node} has the unlisted snapshot {id}"));
                }
            }
        }

        if let Some(detail) = hidden.pop() {
            self.world.report_violation(Rule::KeepsWrites, detail);
        }
    }

    /// Whether skep shows that the node has files in the place of the volume.
    pub(super) fn is_listed(&self, node: NodeId, volume: &VolumeName) -> bool {
        let phase = self
            .world
            .log
            .state()
            .volume(volume)
            .and_then(|it| it.phase_on(node));
        phase.is_some_and(|it| it != VolumeHolderPhase::Leaving)
    }

    /// Whether the node is the primary, and nothing is about to change that.
    pub(super) fn is_settled_on(&self, node: NodeId, volume: &VolumeName) -> bool {
        let state = self.world.log.state();
        state.primary(volume) == Some(node) && state.operation_on(volume).is_none()
    }

    pub(super) fn has_disk(&self, node: NodeId) -> bool {
        self.cards[&node].fault != Some(DiskFault::Missing)
    }

    /// Whether these are the files of a former primary, and their snapshot will be an ancestor.
    fn will_expire(&self, node: NodeId, volume: &VolumeName, data: &Data) -> bool {
        let is_primary = self.world.log.state().primary(volume) == Some(node);
        let state = data
            .marker
            .as_ref()
            .map(|it| it.state_of(data.fingerprint(), 0));

        !is_primary && state.is_some_and(|it| self.is_ancestor(volume, &it))
    }

    fn is_doomed(&self, id: SnapshotId) -> bool {
        let snapshot = self.world.log.state().snapshot(id);
        snapshot.is_some_and(|it| it.state == SnapshotState::Removing)
    }

    /// A standby follows the data that descends from it. If no marker could be written when it got
    /// its snapshot, it follows the same folder.
    fn may_follow(&self, volume: &VolumeName, lineage: &Lineage) -> bool {
        lineage.branches.is_empty() || self.is_ancestor(volume, lineage)
    }

    fn is_ancestor(&self, volume: &VolumeName, lineage: &Lineage) -> bool {
        let primary = self.world.log.state().primary(volume);
        let data = primary.and_then(|it| self.cards[&it].places.get(volume));
        let marker = data.and_then(|it| it.marker.as_ref());

        marker.is_some_and(|it| lineage.is_ancestor_of(&it.lineage))
    }
}
