//! The rules of a life. They look at running containers, at the disks, and at what skep lists.

use super::Life;
use super::cards::Data;
use crate::checks::Rule;
use common::NodeId;
use common::status::problem::ProblemKind;
use common::volume::replication::ReplicationStep;
use common::volume::{VolumeHolderPhase, VolumeName};
use manager_core::state::State;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The rows that a database has confirmed, and that must still exist.
    confirmed: BTreeSet<u32>,
    row_count: u32,
    last_rows: BTreeMap<VolumeName, u32>,
    /// An accident, a question or `failover: auto` explains why tasks have older data.
    pub(super) may_go_back: bool,
    /// The owner has given the data another home, while the task on the former one may still run.
    pub(super) may_run_on_two_nodes: bool,
    /// The owner has agreed to a question about a second writer.
    pub(super) may_share: bool,
    /// The owner has given a volume up, to which a task that is cut off may still write.
    pub(super) has_forgotten: bool,
    /// A home has failed whose data had to fail over by itself.
    pub(super) has_expected_failover: bool,
    /// What has happened, as commands and comments.
    pub(super) story: Vec<String>,
}

/// Which listed copies count.
#[derive(Clone, Copy, PartialEq)]
enum Copies {
    All,
    /// Those of which skep has not said that it will remove them.
    Lasting,
}

impl Life {
    /// Each running container writes one row to each of its volumes.
    pub(super) fn write(&mut self) {
        let mut writers: BTreeMap<VolumeName, Vec<(NodeId, String)>> = BTreeMap::new();

        for node in Vec::from_iter(self.cards.keys().copied()) {
            for writer in self.world.machine(node).engine.writers() {
                for mount in &writer.mounts {
                    let volume = VolumeName::new(&mount.source);
                    for (other_node, other) in writers.get(&volume).into_iter().flatten() {
                        let is_allowed = if *other_node == node {
                            self.ledger.may_share
                        } else {
                            self.ledger.may_run_on_two_nodes
                        };
                        if !is_allowed {
                            let detail =
                                format!("{} and {other} write to {volume}", writer.container);
                            self.world.report_violation(Rule::OneWriter, detail);
                        }
                    }

                    // skep answers for the rows of another container only once it takes it over.
                    let takeover = self
                        .world
                        .log
                        .state()
                        .takeover_under_way(&super::file::name("shop"));
                    let is_taken_over =
                        takeover.is_some_and(|it| it.project.volumes.contains(&volume));
                    if (writer.task.is_some() || is_taken_over) && self.cards[&node].fault.is_none()
                    {
                        self.add_row(node, &volume);
                    }
                    writers
                        .entry(volume)
                        .or_default()
                        .push((node, writer.container.clone()));
                }
            }
        }
    }

    fn add_row(&mut self, node: NodeId, volume: &VolumeName) {
        self.ledger.row_count += 1;
        let row = self.ledger.row_count;
        let expected = self.ledger.last_rows.insert(volume.clone(), row);

        let recorded = self.world.log.state().volume(volume);
        let is_former_home = recorded
            .and_then(|it| it.home_node())
            .is_some_and(|it| it != node);
        let is_given_up =
            self.ledger.has_forgotten && recorded.is_none_or(|it| it.phase_on(node).is_none());
        if !is_given_up {
            self.ledger.confirmed.insert(row);
        }

        if is_former_home && !self.ledger.may_run_on_two_nodes {
            let detail = format!("{volume} has another home, while {node} still writes to it");
            self.world.report_violation(Rule::OneWriter, detail);
        }

        let new = Data {
            rows: Vec::new(),
            created_at: self.world.now,
        };
        let data = self.card(node).places.entry(volume.clone()).or_insert(new);
        let found = data.rows.last().copied();
        data.rows.push(row);

        if found != expected && !self.ledger.may_go_back {
            let detail = format!("{volume} on {node} ends with row {found:?}, not {expected:?}");
            self.world.report_violation(Rule::StartsWithItsData, detail);
        }
    }

    pub(super) fn check_writes(&mut self) {
        let listed = self.listed_rows(Copies::All);
        let lost: Vec<&u32> = self
            .ledger
            .confirmed
            .iter()
            .filter(|it| !listed[**it as usize])
            .collect();

        if let Some(first) = lost.first() {
            let detail = format!("{} rows are lost, from row {first} on", lost.len());
            self.world.report_violation(Rule::KeepsWrites, detail);
        }
    }

    /// Call this after an accident, or after the owner has agreed to a loss. What has survived that
    /// must still not be lost, unless it is only in a copy whose end skep has announced before.
    pub(super) fn excuse_what_is_gone(&mut self) {
        let listed = self.listed_rows(Copies::Lasting);
        self.ledger.confirmed.retain(|it| listed[*it as usize]);
        self.ledger.may_go_back = true;
    }

    /// Continues with an older state. Its question says that later services, and data that was set
    /// aside since, are no longer listed. But the data in use and its standbys must be found again.
    pub(super) fn go_back_to(&mut self, older: State) {
        let mut in_use = BTreeSet::new();
        for volume in older.volumes().filter(|it| it.home.is_some()) {
            let home = self.world.log.state().home(&volume.name);
            let member = home.filter(|it| older.node(*it).is_some());
            let data = member.and_then(|it| self.cards[&it].places.get(&volume.name));
            in_use.extend(data.into_iter().flat_map(|it| &it.rows));

            let replications = self.world.log.state().replications_of(&volume.name);
            for standby in replications.filter(|it| it.step == ReplicationStep::Standby) {
                let copy = self.cards[&standby.target].copies.get(&standby.id);
                let data = copy.and_then(|it| it.volumes.get(&volume.name));
                in_use.extend(data.into_iter().flat_map(|it| &it.rows));
            }
        }
        in_use.retain(|it| self.ledger.confirmed.contains(it));

        // The older state has the replications that have set these aside, but not their reports.
        for replication in older.replications() {
            let places = &self.cards[&replication.target].places;
            let asides = replication
                .volumes
                .iter()
                .filter_map(|it| places.get(&it.kept_as(replication.id.of_set_aside())));
            for row in asides.flat_map(|it| &it.rows) {
                self.ledger.confirmed.remove(row);
            }
        }

        self.world.log.replace(older);
        self.excuse_what_is_gone();
        self.ledger.confirmed.append(&mut in_use);
    }

    /// The status must not be quiet while tasks run on a former home. `before` is the state that a
    /// restore has replaced.
    pub(super) fn check_old_data_is_reported(&mut self, before: &State, restored: &State) {
        let is_left_behind = |name: &VolumeName| {
            let (Some(latest), Some(former)) = (before.home(name), restored.home(name)) else {
                return false;
            };

            // Nothing can report the data of a node that is gone, and that the backup lacks.
            let is_member = restored.node(latest).is_some();
            is_member && latest != former && self.cards[&latest].places.contains_key(name)
        };
        let Some(volume) = before.volumes().find(|it| is_left_behind(&it.name)) else {
            return;
        };

        let problems = self.problems().unwrap_or_default();
        if !problems.iter().any(|it| it.kind == ProblemKind::OldData) {
            let detail = format!(
                "{} has old data, and the status does not say so",
                volume.name
            );
            self.world.report_violation(Rule::StartsWithItsData, detail);
        }
    }

    /// Returns for each row whether it is in one of these copies, or in use.
    fn listed_rows(&self, copies: Copies) -> Vec<bool> {
        let state = self.world.log.state();
        let mut found: Vec<&Data> = Vec::new();

        let mut ending = Vec::new();
        if copies == Copies::Lasting {
            ending.extend(
                state
                    .kept_copies()
                    .iter()
                    .filter(|it| it.is_ancestor(state))
                    .map(|it| it.kept.id),
            );
        }

        for volume in state.volumes() {
            for (node, holder) in &volume.holders {
                let is_ending = holder.kept.is_some_and(|it| ending.contains(&it.id));
                if holder.phase != VolumeHolderPhase::Leaving && !is_ending {
                    found.extend(self.cards[node].places.get(&volume.name));
                }
            }
        }

        for replication in state.replications().filter(|it| !ending.contains(&it.id)) {
            let card = &self.cards[&replication.target];
            let is_temporary = replication.step.changes_home()
                && replication.standby.is_none()
                && replication.kept.is_none();
            let is_unwanted =
                replication.standby.is_some_and(|it| it.copies == 0) && replication.kept.is_none();
            if copies == Copies::Lasting
                && (is_temporary || is_unwanted || replication.step == ReplicationStep::Removing)
            {
                continue;
            }

            // What an installation has moved is listed when the managers have its report.
            let names = || replication.volumes.iter();
            found.extend(
                names()
                    .filter_map(|it| card.places.get(&it.kept_as(replication.id.of_set_aside()))),
            );
            if replication.step == ReplicationStep::Removing {
                continue;
            }
            if card
                .copies
                .get(&replication.id)
                .is_some_and(|it| it.is_promoted)
            {
                let is_leaving = |name| {
                    state
                        .volume(name)
                        .is_some_and(|it| it.is_leaving(replication.target))
                };
                let staying = names().filter(|it| !is_leaving(it));
                found.extend(staying.filter_map(|it| card.places.get(it)));
            }

            let rescued = replication.rescue.as_ref().map(|it| it.kept_as);
            for id in rescued.into_iter().chain([replication.id]) {
                found.extend(
                    card.copies
                        .get(&id)
                        .into_iter()
                        .flat_map(|it| it.volumes.values()),
                );
                found.extend(names().filter_map(|it| card.places.get(&it.kept_as(id))));
            }
        }

        let mut listed = vec![false; self.ledger.row_count as usize + 1];
        for row in found.iter().flat_map(|it| &it.rows) {
            listed[*row as usize] = true;
        }
        listed
    }
}
