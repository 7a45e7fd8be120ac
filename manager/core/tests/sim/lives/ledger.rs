//! The rules for data. They look at what an owner would: the databases, the disks, and what skep
//! has said.
//!
//! 1. Whenever a task starts, its data is a state that the group really had, and no older than skep
//!    has stated.
//! 2. Every acknowledged row is in the live data or in a snapshot that skep lists.
//! 3. A volume has one writer.
//!
//! Nothing turns a rule off. An accident, or a loss that skep has stated, excuses only the rows or
//! the tasks that it covers.

use super::Life;
use crate::checks::Rule;
use common::volume::writers::RunningWriter;
use common::volume::{LostWrites, VolumeName};
use common::{NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

/// A state of a volume, identified by its last row. `None` is an empty volume.
pub(super) type LastRow = Option<u32>;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// For each row, the rows that its transaction wrote to other volumes.
    transactions: Vec<Vec<(VolumeName, u32)>>,
    /// The owner has split the volumes of a group since the transactions before this row.
    first_whole_transaction: u32,
    /// The same for two volumes, of which only one was replaced.
    separated: BTreeMap<[VolumeName; 2], u32>,
    /// The rows that a database has acknowledged, and that must still exist.
    pub(super) confirmed: BTreeSet<u32>,
    volumes: BTreeMap<VolumeName, History>,
    /// The containers that have been seen to run.
    running: BTreeSet<(NodeId, String)>,
    /// The tasks on unreachable nodes whose data the owner has replaced anyway.
    abandoned: BTreeSet<TaskId>,
    /// The pairs of stacks and containers that the owner has allowed to share data on a node.
    sharing: BTreeSet<[String; 2]>,
    /// A primary has failed whose data had to fail over automatically.
    pub(super) has_expected_failover: bool,
    /// What has happened, as commands and comments.
    pub(super) story: Vec<String>,
}

/// The states that the live data of a volume has had, and which ones the next task may start with.
#[derive(Debug, Default)]
struct History {
    /// Each state has the time at which it began.
    states: Vec<(u64, LastRow)>,
    statements: Vec<Statement>,
    /// The last loss of an automatic failover that `skep status` has shown.
    lost_writes: Option<LostWrites>,
}

/// What skep has shown the owner about the data that the next task gets.
#[derive(Debug, Clone, Copy)]
pub(super) enum Statement {
    /// It has everything that was written before this time.
    LosesWritesAfter(u64),
    GoesBackTo(LastRow),
    /// It is this state, or a later one.
    Since(LastRow),
    /// It is whatever a node has under that name.
    Unknown,
}

/// Which of the listed copies count.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Copies {
    All,
    /// Those that skep never removes or overwrites by itself.
    Lasting,
}

impl History {
    fn current(&self) -> LastRow {
        self.states.last().and_then(|(_, row)| *row)
    }

    fn allows(&self, found: LastRow) -> bool {
        let covers = |statement: &Statement| match *statement {
            Statement::LosesWritesAfter(time) => self.has_had_since(found, time),
            Statement::GoesBackTo(row) => row == found,
            Statement::Since(row) => {
                let mut later = self
                    .states
                    .iter()
                    .map(|(_, it)| *it)
                    .skip_while(|it| *it != row);
                row == found || later.any(|it| it == found)
            }
            Statement::Unknown => true,
        };
        found == self.current() || self.statements.iter().any(covers)
    }

    fn has_had_since(&self, state: LastRow, time: u64) -> bool {
        for (began_at, row) in self.states.iter().rev() {
            if *row == state {
                return true;
            }
            if *began_at <= time {
                return false;
            }
        }
        state.is_none()
    }
}

impl Ledger {
    pub(super) fn row_count(&self) -> usize {
        self.transactions.len()
    }

    pub(super) fn note(&mut self, volume: &VolumeName, statement: Statement) {
        self.history(volume).statements.push(statement);
        if matches!(statement, Statement::Unknown) {
            self.split_groups();
        }
    }

    /// Call this when the owner changes some volumes of a group without the others.
    pub(super) fn split_groups(&mut self) {
        self.first_whole_transaction = self.row_count() as u32;
    }

    /// A restore or a failover may cover only some of the volumes that were written together.
    fn note_partial_replacement(&mut self) {
        let (replaced, others): (Vec<_>, Vec<_>) = self
            .volumes
            .iter()
            .partition(|(_, it)| !it.statements.is_empty());

        for (one, _) in &replaced {
            for (other, _) in &others {
                self.separated
                    .insert(pair(one, other), self.transactions.len() as u32);
            }
        }
    }

    /// Call this when the owner has changed the live data by hand, which makes it a real state.
    pub(super) fn tamper_with(&mut self, volume: &VolumeName, state: LastRow, now: u64) {
        let history = self.history(volume);
        let previous = history.current();

        // A restore may have ended without a task having seen its data.
        for statement in &history.statements {
            if let Statement::GoesBackTo(restored) | Statement::Since(restored) = statement {
                history.states.push((now, *restored));
            }
        }

        // A move that is under way may have copied the previous state already.
        history.statements.push(Statement::GoesBackTo(previous));
        history.states.push((now, state));
        self.split_groups();
    }

    /// Takes note of the owner's yes. Each name is that of a stack, a service or a container.
    pub(super) fn allow_sharing(&mut self, one: &str, other: &str) {
        self.sharing.insert(pair_of_owners(one, other));
    }

    /// A yes for a stack also covers the container of Docker Compose to which it is given back.
    fn may_share(&self, one: &str, other: &str) -> bool {
        let stacks = pair_of_owners(&one.replace('-', "_"), &other.replace('-', "_"));

        self.sharing.contains(&pair_of_owners(one, other))
            || stacks[0] != stacks[1] && self.sharing.contains(&stacks)
    }

    fn history(&mut self, volume: &VolumeName) -> &mut History {
        self.volumes.entry(volume.clone()).or_default()
    }
}

impl Life {
    /// Checks the containers that run. Then each writes one row to each of its volumes.
    pub(super) fn write(&mut self) {
        self.note_lost_writes();

        let mut writers = Vec::new();
        for node in self.cards.keys() {
            for mut writer in self.world.machine(*node).engine.writers() {
                writer
                    .mounts
                    .retain(|it| super::file::has_volume(&it.source));
                writers.push((*node, writer));
            }
        }
        self.check_one_writer(&writers);

        let running = writers
            .iter()
            .map(|(node, it)| (*node, it.container.clone()));
        let previous = std::mem::replace(&mut self.ledger.running, running.collect());
        for (node, writer) in &writers {
            if !self.is_answerable_for(writer) || !self.has_disk(*node) {
                continue;
            }

            let has_started = !previous.contains(&(*node, writer.container.clone()));
            self.check_data(*node, writer, has_started);
            if self.cards[node].fault.is_none() {
                self.commit_transaction(*node, writer);
            }
        }
        self.close_databases(&writers);
    }

    pub(super) fn check_writes(&mut self) {
        let listed = self.listed_rows(Copies::All);
        let confirmed = self.ledger.confirmed.iter();
        let lost = Vec::from_iter(confirmed.filter(|it| !listed[**it as usize]));

        if let Some(first) = lost.first() {
            let detail = format!("{} rows are lost, from row {first} on", lost.len());
            self.world.report_violation(Rule::KeepsWrites, detail);
        }
    }

    /// Call this after an accident, or after the owner has agreed to delete data. The rows that
    /// have survived must still not be lost.
    pub(super) fn excuse_what_is_gone(&mut self) {
        let listed = self.listed_rows(Copies::Lasting);
        self.ledger.confirmed.retain(|it| listed[*it as usize]);
    }

    /// Call this when the owner replaces the data of a node that skep shows as unreachable.
    pub(super) fn abandon_tasks_on(&mut self, node: NodeId) {
        let machine = self.world.machine(node);
        let stored = machine.stored_tasks.iter().map(|it| it.task);
        let created = machine.engine.containers().map(|(task, _)| task);
        self.ledger.abandoned.extend(stored.chain(created));
    }

    /// Converts a time that skep has just stated, on the leader's clock.
    pub(super) fn simulated_time(&self, stated_ms: u64) -> u64 {
        let age_ms = self.world.stamp().wall.0.saturating_sub(stated_ms);
        self.world.now.saturating_sub(age_ms)
    }

    pub(super) fn last_row(&self, node: NodeId, volume: &VolumeName) -> LastRow {
        self.cards[&node].places.get(volume)?.rows.last().copied()
    }

    /// skep answers for the rows of another container only once it takes that over.
    fn is_answerable_for(&self, writer: &RunningWriter) -> bool {
        let state = self.world.log.state();
        let takeover = state.takeover_under_way(&super::file::name("shop"));
        let is_taken_over =
            |volume| takeover.is_some_and(|it| it.project.volumes.contains(&volume));
        writer.task.is_some() || volumes_of(writer).any(is_taken_over)
    }

    /// Whether the task writes to files that the owner has knowingly replaced on another node.
    fn is_abandoned(&self, node: NodeId, writer: &RunningWriter, volume: &VolumeName) -> bool {
        let was_unreachable = writer
            .task
            .is_some_and(|it| self.ledger.abandoned.contains(&it));
        was_unreachable && self.world.log.state().primary(volume) != Some(node)
    }

    /// Takes note of what `skep status` says about automatic failovers.
    fn note_lost_writes(&mut self) {
        for volume in self.world.log.state().volumes() {
            let history = self.ledger.history(&volume.name);
            let previous = std::mem::replace(&mut history.lost_writes, volume.lost_writes.clone());

            if let Some(lost) = &volume.lost_writes
                && previous.as_ref() != Some(lost)
                && let Some(after) = lost.after
            {
                let loss_ms = lost.failed_over_at.0.saturating_sub(after.0);
                let time = self.world.now.saturating_sub(loss_ms);
                history.statements.push(Statement::LosesWritesAfter(time));
            }
        }
    }

    fn check_one_writer(&mut self, writers: &[(NodeId, RunningWriter)]) {
        let mut seen: Vec<(NodeId, &RunningWriter, VolumeName)> = Vec::new();

        for (node, writer) in writers {
            for volume in volumes_of(writer) {
                let is_own = |node, writer: &RunningWriter| {
                    writer.task.is_some() && !self.is_abandoned(node, writer, &volume)
                };
                let mut others = seen.iter().filter(|(_, _, it)| *it == volume);
                let conflict = others.find(|(other_node, other, _)| {
                    if other_node == node {
                        !self.ledger.may_share(&writer.container, &other.container)
                    } else {
                        is_own(*node, writer) && is_own(*other_node, other)
                    }
                });

                if let Some((_, other, _)) = conflict {
                    let names = format!("{} and {}", writer.container, other.container);
                    let detail = format!("{names} write to {volume}");
                    return self.world.report_violation(Rule::OneWriter, detail);
                }
                seen.push((*node, writer, volume));
            }
        }
    }

    fn check_data(&mut self, node: NodeId, writer: &RunningWriter, has_started: bool) {
        let mut volumes = Vec::from_iter(volumes_of(writer));
        volumes.retain(|it| !self.is_abandoned(node, writer, it));

        self.ledger.note_partial_replacement();

        for volume in volumes {
            let found = self.last_row(node, &volume);
            let is_settled = has_started && self.is_settled_on(node, &volume);
            let now = self.world.now;
            let history = self.ledger.history(&volume);

            if !history.allows(found) {
                let detail = format!(
                    "{} starts on {node} with {volume} at row {found:?} instead of {:?}, and skep \
                     has stated {:?}",
                    writer.container,
                    history.current(),
                    history.statements
                );
                return self.world.report_violation(Rule::StartsWithItsData, detail);
            }

            if found != history.current() {
                history.states.push((now, found));
            }
            if is_settled {
                history.statements.clear();
            }
            self.check_transaction_is_whole(node, writer, &volume);
        }
    }

    /// The volumes of a task must be from the same instant.
    fn check_transaction_is_whole(
        &mut self,
        node: NodeId,
        writer: &RunningWriter,
        own: &VolumeName,
    ) {
        let last = self.last_row(node, own);
        let Some(last) = last.filter(|it| *it >= self.ledger.first_whole_transaction) else {
            return;
        };

        for (volume, row) in &self.ledger.transactions[last as usize] {
            let data = self.cards[&node].places.get(volume);
            let has_row = data.is_some_and(|it| it.rows.binary_search(row).is_ok());

            let separated_at = self.ledger.separated.get(&pair(own, volume));
            let is_together = separated_at.is_none_or(|it| last >= *it);

            if !has_row && is_together && volumes_of(writer).any(|it| it == *volume) {
                let detail = format!("{node} has row {last}, but {volume} lacks row {row}");
                return self.world.report_violation(Rule::StartsWithItsData, detail);
            }
        }
    }

    fn commit_transaction(&mut self, node: NodeId, writer: &RunningWriter) {
        let first_row = self.ledger.row_count() as u32;
        let rows = Vec::from_iter(volumes_of(writer).zip(first_row..));
        let now = self.world.now;

        // The owner has taken an abandoned volume out of its group.
        let mut transaction = rows.clone();
        transaction.retain(|(volume, _)| !self.is_abandoned(node, writer, volume));

        for (volume, row) in &rows {
            self.ledger.transactions.push(transaction.clone());
            self.card(node).add_row(volume, *row, now);

            let is_abandoned = self.is_abandoned(node, writer, volume);
            if !is_abandoned {
                self.ledger.history(volume).states.push((now, Some(*row)));
            }

            // A task may still write for a moment after the owner has given its volume up.
            let mut statements = self.ledger.history(volume).statements.iter();
            let is_given_up = is_abandoned || statements.any(|it| matches!(it, Statement::Unknown));
            if !is_given_up || self.is_listed(node, volume) {
                self.ledger.confirmed.insert(*row);
            }
        }
    }

    /// A database that stops cleanly deletes its write-ahead log.
    fn close_databases(&mut self, writers: &[(NodeId, RunningWriter)]) {
        let now = self.world.now;
        for (node, card) in &mut self.cards {
            if !self.world.machine(*node).has_power() || card.fault.is_some() {
                continue;
            }

            for (volume, data) in &mut card.places {
                let mut local = writers.iter().filter(|(on, _)| on == node);
                let is_open = local.any(|(_, writer)| volumes_of(writer).any(|it| it == *volume));
                if !is_open && std::mem::take(&mut data.has_log) {
                    data.changed_at = now;
                }
            }
        }
    }
}

fn volumes_of(writer: &RunningWriter) -> impl Iterator<Item = VolumeName> {
    writer.mounts.iter().map(|it| VolumeName::new(&it.source))
}

fn pair(one: &VolumeName, other: &VolumeName) -> [VolumeName; 2] {
    [one.min(other).clone(), one.max(other).clone()]
}

/// A task and a service belong to the stack with which their name begins.
fn pair_of_owners(one: &str, other: &str) -> [String; 2] {
    let owner = |name: &str| name.split('_').next().unwrap_or(name).to_owned();

    let mut pair = [owner(one), owner(other)];
    pair.sort();
    pair
}
