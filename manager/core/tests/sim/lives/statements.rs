//! Takes note of what skep says when the owner confirms a command.

use super::Life;
use super::ledger::Statement;
use common::NodeId;
use common::time::calendar::parse_rfc3339;
use common::volume::VolumeName;
use common::volume::replication::RestoreSource;
use manager_core::commands::Decision;
use manager_core::state::State;
use manager_core::state::change::{Change, VolumeChange};
use manager_core::state::volume_operations::{OperationChange, OperationKind};

impl Life {
    /// `before` is the state for which the command was decided.
    pub(super) fn note_statements(&mut self, before: &State, decision: &Decision) {
        if decision.risks.iter().any(|it| it.contains(" lacks ")) {
            self.ledger.split_groups();
        }

        for change in &decision.changes {
            for (volume, statement) in self.statements_of(before, decision, change) {
                self.ledger.note(&volume, statement);
                if let Some(primary) = before.primary(&volume).filter(|it| !before.is_up(*it)) {
                    self.abandon_tasks_on(primary);
                }
            }
        }
    }

    /// A cluster that is restored continues with the primaries of its backup, and with the files
    /// that those still have, or else with their backups.
    pub(super) fn note_restored_cluster(&mut self, restored: &State) {
        for volume in super::file::VOLUMES.map(VolumeName::new) {
            let primary = restored.primary(&volume);
            let statement = match primary {
                Some(node) if !self.world.machine(node).engine.has_volume(volume.as_str()) => {
                    continue;
                }
                Some(node) => Statement::GoesBackTo(self.last_row(node, &volume)),
                None => Statement::Unknown,
            };
            self.ledger.note(&volume, statement);
        }

        self.ledger.split_groups();
        for node in Vec::from_iter(self.cards.keys().copied()) {
            self.abandon_tasks_on(node);
        }
    }

    fn statements_of(
        &self,
        before: &State,
        decision: &Decision,
        change: &Change,
    ) -> Vec<(VolumeName, Statement)> {
        if let Change::VolumeOperation(OperationChange::Start {
            kind,
            volumes,
            target,
            ..
        }) = change
        {
            let of_volume = |volume: &VolumeName| {
                let statement = match kind {
                    OperationKind::Move => return None,
                    OperationKind::Failover(_) => self.stated_loss(decision),
                    OperationKind::Restore(it) => {
                        self.restored(before, *target, &it.source, volume)
                    }
                };
                Some((volume.clone(), statement))
            };
            return volumes.iter().filter_map(of_volume).collect();
        }

        let Change::Volume(change) = change else {
            return Vec::new();
        };
        let replaced = if let VolumeChange::SetPrimary { volume, .. } = change {
            Some(volume)
        } else if let VolumeChange::Remove { volume, nodes }
        | VolumeChange::Forget { volume, nodes } = change
        {
            before
                .primary(volume)
                .is_none_or(|it| nodes.contains(&it))
                .then_some(volume)
        } else {
            None
        };
        Vec::from_iter(replaced.map(|it| (it.clone(), Statement::Unknown)))
    }

    /// Reads the time from the text that the owner has seen.
    fn stated_loss(&self, decision: &Decision) -> Statement {
        let mut details = decision.details.iter();
        let (_, rest) = details
            .find_map(|it| it.split_once("loses the changes after "))
            .expect("a failover states its loss");

        let time = rest
            .split(',')
            .next()
            .and_then(parse_rfc3339)
            .expect("a time follows");
        Statement::LosesWritesAfter(self.simulated_time(time as u64 * 1_000))
    }

    fn restored(
        &self,
        before: &State,
        node: NodeId,
        source: &RestoreSource,
        volume: &VolumeName,
    ) -> Statement {
        let rows = match source {
            RestoreSource::Backup(id) => self.backups[id].get(volume),
            RestoreSource::Snapshot(id) => {
                let stored = self.cards[&node].snapshots.get(id);

                // A standby may sync once more before it learns that it is retired.
                if before.standby(*id).is_some() {
                    return Statement::Since(
                        stored.and_then(|it| it.rows.get(volume)?.last().copied()),
                    );
                }
                stored.and_then(|it| it.rows.get(volume))
            }
        };
        Statement::GoesBackTo(rows.and_then(|it| it.last().copied()))
    }
}
