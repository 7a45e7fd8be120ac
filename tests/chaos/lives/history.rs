//! The rules for what a database finds when it starts, and for what skep says about that.
//!
//! 1. Its rows and its uploads are a state that the group really had.
//! 2. That state is no older than skep has stated.
//! 3. Only the database that has started last writes to a volume.
//! 4. skep reports old data only after an accident that can cause that.
//!
//! Nothing turns a rule off. A statement ends when the next data is in use.

use super::file::SOURCES;
use super::view::{View, list};
use common::WallTime;
use common::time::calendar::parse_rfc3339;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tests::cluster::text;

const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// For this time, skep may still show a node as ready that isn't.
const NOTICED_WITHIN_MS: u64 = 30_000;
/// Once all nodes are up, they have reported their data within this time.
const REPORTED_WITHIN_MS: u64 = 60_000;

/// The ID of a row is `WRITER-NUMBER`. Each start of a database is a new writer.
pub(super) type Rows = BTreeSet<String>;

pub(super) enum Report {
    Start {
        writer: String,
        is_task: bool,
        board: usize,
        volume: String,
        rows: Rows,
        uploads: Option<Rows>,
    },
    /// This writer has acknowledged its next row.
    Row(String),
}

/// What the owner knows about the data that the next database gets.
#[derive(Clone)]
pub(super) enum Statement {
    /// It has everything that the live data had at this time, or at a later one.
    Since(WallTime),
    Exactly(Rows),
    /// It is whatever a node has under that name.
    Unknown,
}

#[derive(Default)]
pub(super) struct History {
    /// These wait for a view that is newer, because that may state a loss.
    pub(super) reports: VecDeque<(WallTime, Report)>,
    writers: BTreeMap<String, Writer>,
    volumes: BTreeMap<String, Volume>,
    /// The automatic failovers that `skep status` has shown.
    failovers: BTreeSet<String>,
    /// The last time at which an accident could explain a report of old data.
    old_data_at: Option<WallTime>,
}

struct Writer {
    board: usize,
    volume: String,
    is_task: bool,
    /// It has started with these rows, and acknowledged `count` more.
    found: Rows,
    count: usize,
    /// From this row on, the owner has not changed the rows or the uploads without the others.
    whole_from: Option<usize>,
    /// It may go on writing to files that the owner has knowingly replaced.
    is_abandoned: bool,
}

#[derive(Default)]
struct Volume {
    /// The states of the live data: when each began, its writer, and the count of that.
    states: Vec<(WallTime, String, usize)>,
    statements: Vec<Statement>,
    /// Since this time, this board has been the primary, and nothing is about to change that.
    settled: Option<(WallTime, usize)>,
    /// Since these times, these boards may not know that they are no longer the primary.
    abandoned: BTreeMap<usize, WallTime>,
}

impl History {
    pub(super) fn note(&mut self, volume: &str, statement: Statement) {
        let volume = self.volume(volume);
        volume.statements.push(statement);
        volume.settled = None;
    }

    /// Call this when the owner replaces the data of a board that is unreachable.
    pub(super) fn abandon(&mut self, volume: &str, board: usize) {
        let now = runtime::clock::wall();
        self.volume(volume).abandoned.insert(board, now);

        for writer in self.writers.values_mut() {
            writer.is_abandoned |= writer.board == board && writer.volume == volume;
        }
    }

    /// Call this when the owner changes the rows or the uploads without the others.
    pub(super) fn split_group(&mut self) {
        for writer in self.writers.values_mut() {
            writer.whole_from = writer.whole_from.map(|_| writer.count + 2);
        }
    }

    /// Call this when an accident has put older data or an older cluster state in place.
    pub(super) fn expect_old_data(&mut self) {
        self.old_data_at = Some(runtime::clock::wall());
    }

    /// Checks the reports that are older than the view, and the view itself.
    pub(super) fn check(&mut self, view: &View) {
        self.note_failovers(view);

        while let Some((time, report)) = self.reports.pop_front_if(|(it, _)| *it < view.time) {
            match report {
                Report::Row(writer) => self.check_row(time, writer),
                Report::Start {
                    writer,
                    is_task,
                    board,
                    volume,
                    rows,
                    uploads,
                } => {
                    let started = Writer {
                        board,
                        is_task,
                        found: rows,
                        count: 0,
                        whole_from: uploads.as_ref().map(|_| 1),
                        is_abandoned: self.volume(&volume).abandoned.contains_key(&board),
                        volume,
                    };
                    if is_task {
                        self.check_start(time, &writer, &started, uploads.as_ref());
                    }
                    self.writers.insert(writer, started);
                }
            }
        }

        self.follow_primaries(view);
        self.check_alarms(view);
    }

    fn check_start(&mut self, time: WallTime, id: &str, new: &Writer, uploads: Option<&Rows>) {
        let Writer { board, found, .. } = new;
        let what = format!("{id} starts on rasp{board} with {} rows", found.len());

        let state = self.state_with(&new.volume, found);
        assert!(
            state.is_some() || found.is_empty(),
            "{what}, which the data never had: {found:?}"
        );
        match (state, uploads) {
            (Some((writer, count)), Some(uploads)) => self.check_uploads(writer, count, uploads),
            (_, None) => self.split_group(),
            (None, Some(_)) => {}
        }

        let current = self.current(&new.volume).map(|it| &self.writers[it]);
        if new.is_abandoned && current.is_some_and(|it| it.board != *board) {
            return eprintln!("# {what}, in files that the owner has replaced");
        }

        let volume = &self.volumes[&new.volume];
        let is_covered = |statement: &Statement| match statement {
            Statement::Since(time) => self.has_had_since(volume, *time, found),
            Statement::Exactly(rows) => rows == found,
            Statement::Unknown => true,
        };
        if self.has_had_since(volume, time, found) {
            eprintln!("# checked: {what}, and lacks none");
        } else if volume.statements.iter().any(is_covered) {
            eprintln!("# checked: {what}, and lacks only what was stated");
        } else {
            panic!(
                "{what}, which is older than skep has stated{}",
                self.describe(volume, found)
            );
        }

        let state = (time, id.to_owned(), 0);
        self.volume(&new.volume).states.push(state);
    }

    /// A writer stores each upload just before its row.
    fn check_uploads(&self, writer: &str, count: usize, uploads: &Rows) {
        if self.writers[writer].whole_from.is_none_or(|it| count < it) {
            return;
        }

        let has = |number| uploads.contains(&format!("{writer}-{number}"));
        assert!(
            (1..=count).all(has) && !has(count + 2),
            "the rows end with {writer}-{count}, but the uploads don't: {uploads:?}"
        );
        eprintln!("# checked: the uploads are from the same instant as the rows");
    }

    fn check_row(&mut self, time: WallTime, id: String) {
        let writer = self.writers.get_mut(&id).expect("it has started");
        writer.count += 1;

        let writer = &self.writers[&id];
        let current = self.current(&writer.volume);
        if current != Some(&id) {
            return assert!(
                writer.is_abandoned || !writer.is_task,
                "{id} still writes on rasp{}, although {current:?} has started",
                writer.board
            );
        }

        let volume = self
            .volumes
            .get_mut(&writer.volume)
            .expect("it has a state");
        volume.states.push((time, id, writer.count));
        if volume
            .settled
            .is_some_and(|(since, board)| since < time && board == writer.board)
        {
            volume.statements.clear();
        }
    }

    /// Takes note of the losses that `skep status` states for automatic failovers.
    fn note_failovers(&mut self, view: &View) {
        for problem in view.problems.iter().map(|it| text(it, "Text")) {
            let Some(time) = time_after(problem, " wrote after ") else {
                continue;
            };

            // The problem names any volume of the group, and its end can change.
            let (failover, _) = problem
                .split_once(", and lost")
                .expect("it has a first part");
            if self.failovers.insert(failover.to_owned()) {
                eprintln!("# skep status: {problem}");
                SOURCES
                    .iter()
                    .for_each(|it| self.note(it, Statement::Since(time)));
            }
        }
    }

    fn follow_primaries(&mut self, view: &View) {
        for name in SOURCES {
            let is_busy = list(view.volume(name), "Copies").any(|it| it["State"] != "standby");
            let primary = view.primary(name).filter(|_| !is_busy);

            let volume = self.volume(name);
            volume.abandoned.retain(|board, since| {
                !view.is_ready(*board) || view.time.0 < since.0 + NOTICED_WITHIN_MS
            });
            if volume.settled.map(|(_, board)| board) != primary {
                volume.settled = primary.map(|it| (runtime::clock::wall(), it));
            }
        }
    }

    fn check_alarms(&mut self, view: &View) {
        let alarm = view
            .problems
            .iter()
            .find(|it| it["Kind"] == "volume-old-data");
        let Some(accident) = self.old_data_at else {
            return assert!(alarm.is_none(), "a false alarm: {alarm:#?}");
        };

        if alarm.is_some() || view.nodes.iter().any(|it| it["Status"] != "Ready") {
            self.expect_old_data();
        } else if view.time.0 > accident.0 + REPORTED_WITHIN_MS {
            self.old_data_at = None;
        }
    }

    /// Returns the writer and the count with which the data had exactly these rows. A writer may
    /// have committed one row more than it has acknowledged.
    fn state_with(&self, volume: &str, rows: &Rows) -> Option<(&str, usize)> {
        let writers = self.writers.iter().filter(|(_, it)| it.volume == volume);
        let mut states = writers.filter_map(|(id, writer)| {
            let count = rows.len().checked_sub(writer.found.len())?;
            (1..=writer.count + 1)
                .contains(&count)
                .then_some((id.as_str(), count))
        });
        states.find(|(id, count)| self.rows_of(id, *count) == *rows)
    }

    /// Whether these rows include all that the live data had at this time, or at a later one.
    fn has_had_since(&self, volume: &Volume, time: WallTime, rows: &Rows) -> bool {
        let Some(first) = volume.states.iter().rposition(|(began, ..)| *began < time) else {
            return true;
        };

        // A writer only adds rows, so its first state in that time is the smallest one.
        let by_writer = volume.states[first..].chunk_by(|one, next| one.1 == next.1);
        let mut smallest = by_writer.map(|it| &it[0]);
        smallest.any(|(_, writer, count)| self.rows_of(writer, *count).is_subset(rows))
    }

    fn describe(&self, volume: &Volume, found: &Rows) -> String {
        let lacks = |(_, writer, count): &&(WallTime, String, usize)| {
            *count > 0 && !found.contains(&format!("{writer}-{count}"))
        };
        let lost = Vec::from_iter(
            volume
                .states
                .iter()
                .rev()
                .take_while(|it| it.2 == 0 || lacks(it)),
        );

        let stated = volume.statements.iter().map(|it| match it {
            Statement::Since(time) => format!("{time:?}"),
            Statement::Exactly(rows) => format!("{} rows", rows.len()),
            Statement::Unknown => "any data".to_owned(),
        });
        format!("\nstated: {:?}\nlost: {lost:?}", Vec::from_iter(stated))
    }

    fn rows_of(&self, writer: &str, count: usize) -> Rows {
        let mut rows = self.writers[writer].found.clone();
        rows.extend((1..=count).map(|it| format!("{writer}-{it}")));
        rows
    }

    /// Returns the writer of the live data.
    fn current(&self, volume: &str) -> Option<&String> {
        let (_, writer, _) = self.volumes.get(volume)?.states.last()?;
        Some(writer)
    }

    fn volume(&mut self, name: &str) -> &mut Volume {
        self.volumes.entry(name.to_owned()).or_default()
    }
}

/// Reads the time that follows these words. The clocks of a life are wrong only by whole days, and
/// a life is short, so this returns the true time.
pub(super) fn time_after(text: &str, words: &str) -> Option<WallTime> {
    let (_, rest) = text.split_once(words)?;
    let (seconds, fraction) = rest.split_at_checked("2026-03-01 12:00:00".len())?;

    // Only JSON has the milliseconds.
    let millis = fraction
        .strip_prefix('.')
        .and_then(|it| it.get(..3)?.parse().ok());
    let stated = parse_rfc3339(seconds)? as u64 * 1_000 + millis.unwrap_or(0);

    let earliest = runtime::clock::wall().0 - DAY_MS / 2;
    let since_earliest = (stated % DAY_MS + DAY_MS - earliest % DAY_MS) % DAY_MS;
    Some(WallTime(earliest + since_earliest))
}
