//! Records the failovers that have lost writes without asking a user.

use super::State;
use super::volume_groups::main_volume;
use common::WallTime;
use common::volume::replication::{Initiator, Replication, ReplicationStep};
use common::volume::{LostWrites, VolumeName};
use std::collections::BTreeMap;

impl State {
    /// Returns the losses that the volumes have once the replication is complete.
    pub(super) fn lost_writes_after(
        &self,
        replication: &Replication,
        point: Option<WallTime>,
    ) -> BTreeMap<VolumeName, LostWrites> {
        let ReplicationStep::Promoting(initiator) = replication.step else {
            return BTreeMap::new();
        };
        let former_home = self.holder_name(main_volume(&replication.volumes), replication.source);

        let of_volume = |name: &VolumeName| {
            let earlier = self.volume(name)?.lost_writes.clone();
            let lost = match initiator {
                Initiator::Policy | Initiator::Rejoin => LostWrites {
                    former_home: former_home.clone(),
                    after: point,
                    failed_over_at: self.clock().wall,
                    earlier_failovers: earlier.map_or(0, |it| it.earlier_failovers + 1),
                },
                // The user has agreed to this loss, but not to an earlier one.
                Initiator::User if replication.is_standby_taking_over() => earlier?,
                Initiator::User => return None,
            };
            Some((name.clone(), lost))
        };
        replication.volumes.iter().filter_map(of_volume).collect()
    }

    pub(super) fn record_lost_writes(&mut self, losses: BTreeMap<VolumeName, LostWrites>) {
        for (name, lost) in losses {
            if let Some(volume) = self.volume_mut(&name) {
                volume.lost_writes = Some(lost);
            }
        }
    }

    pub(super) fn accept_lost_writes(&mut self, name: &VolumeName) {
        if let Some(volume) = self.volume_mut(name) {
            volume.lost_writes = None;
        }
    }
}
