//! What a recovered state must not assume about the volumes.
//!
//! After `skep restore` or `skep recover`, the state may be old, and a volume may have moved since.
//! That needs no search: a former primary has turned its files into a snapshot, so no task starts
//! with them, and each node reports the snapshots and markers that the state doesn't list.

use crate::state::State;
use common::volume::{VolumeHolderPhase, VolumeName};

// Mutations: only the recovery of a cluster calls these methods.
impl State {
    pub(crate) fn record_recovery(&mut self) {
        self.interrupt_operations();
        self.cancel_volume_removals();
        self.lift_all_leases();

        // They may have ended long ago, and must not start old containers on newer data.
        self.tables.compose_takeovers.clear();
        self.override_all_commits();
    }

    /// A volume that was to be removed from a node may have returned there since.
    fn cancel_volume_removals(&mut self) {
        let names: Vec<VolumeName> = self.volumes().map(|it| it.name.clone()).collect();
        for name in &names {
            self.record_milestone();

            if let Some(volume) = self.volume_mut(name) {
                volume
                    .holders
                    .retain(|_, it| it.phase != VolumeHolderPhase::Leaving);
            }
        }
        self.drop_unused_records();
    }
}
