//! The rule that every acknowledged row is in the live data, or in a snapshot that skep lists. It
//! reads the databases' journal, and starts a database on a copy of each listed place.

use super::Life;
use super::accidents::UNMOUNTED;
use super::history::{History, Report, Rows};
use super::view::{board_named, list};
use common::WallTime;
use serde_json::Value;
use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;
use tests::cluster::text;
use tests::database::scratch_folder;
use tests::hosts::Lab;

/// The container of Docker Compose reports this as its stack.
pub(super) const COMPOSE: &str = "compose";
const ATTEMPTS: usize = 30;
/// A node that is cut off cannot report where it has put a copy, so the faults end at this attempt.
const HEALING_ATTEMPT: usize = 5;
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Ledger {
    /// The databases of all hosts report to this folder.
    pub(super) journal: String,
    read_bytes: usize,
    row_count: usize,
    /// The rows that a database has confirmed, and that must still exist.
    confirmed: Rows,
    /// The databases that skep has started.
    writers: BTreeSet<String>,
    /// Those whose volume the owner has given up.
    given_up: BTreeSet<String>,
    /// The owner has agreed to a question about a second writer.
    pub(super) may_share: bool,
    pub(super) history: History,
}

/// Which listed copies count.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Copies {
    All,
    /// Those that skep never removes or overwrites by itself.
    Lasting,
}

impl Ledger {
    pub(super) fn create(lab: &Lab) -> Ledger {
        let journal = format!("{}/journal", lab.folder().display());
        std::fs::create_dir(&journal).expect("the lab's folder is writable");
        std::fs::write(format!("{journal}/log"), "").expect("the lab's folder is writable");
        Ledger {
            journal,
            ..Ledger::default()
        }
    }

    pub(super) fn read_journal(&mut self) {
        let log = self.read("log").expect("the journal exists");
        let lines = log[self.read_bytes..].split_inclusive('\n');

        // The last line may be half written.
        for line in lines.filter(|it| it.ends_with('\n')) {
            self.read_bytes += line.len();
            let words = Vec::from_iter(line.split_whitespace());
            let time = WallTime(words[0].parse().expect("a line begins with its time"));

            if let Some(report) = self.parse(&words[1..]) {
                self.history.reports.push_back((time, report));
            }
        }
    }

    /// Panics at a second writer on one directory. The owner may agree to sharing with another
    /// stack, but means a stack to have one database.
    fn parse(&mut self, words: &[&str]) -> Option<Report> {
        match *words {
            ["start", writer, stack, node, volume] => {
                // skep has confirmed nothing about the rows of other containers.
                let is_task = stack != COMPOSE;
                if is_task {
                    self.writers.insert(writer.to_owned());
                }

                return Some(Report::Start {
                    writer: writer.to_owned(),
                    is_task,
                    board: board_named(node).expect("a database knows its node"),
                    volume: volume.to_owned(),
                    rows: self.read_rows(writer, "rows").expect("it has listed them"),
                    uploads: self.read_rows(writer, "uploads"),
                });
            }
            ["row", writer, number] => {
                if self.writers.contains(writer) {
                    self.row_count += 1;
                    if !self.given_up.contains(writer) {
                        self.confirmed.insert(format!("{writer}-{number}"));
                    }
                }
                return Some(Report::Row(writer.to_owned()));
            }
            ["compacted"] => eprintln!("# the database has rewritten its files"),
            ["second", stack, first] => assert!(
                self.may_share && stack != first && first != COMPOSE,
                "a database of {stack} has started on the directory of one of {first}"
            ),
            _ => panic!("a database reports: {words:?}"),
        }
        None
    }

    fn read_rows(&self, writer: &str, kind: &str) -> Option<Rows> {
        let text = self.read(&format!("{writer}.{kind}"))?;
        Some(text.split_whitespace().map(str::to_owned).collect())
    }

    fn read(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(format!("{}/{name}", self.journal)).ok()
    }

    /// The next database that writes a row does it.
    pub(super) fn ask_for_compaction(&self) {
        std::fs::write(format!("{}/compact", self.journal), "").expect("the journal is writable");
    }

    pub(super) fn gets_rows(&mut self) -> bool {
        self.read_journal();
        let before = self.row_count;

        sleep(PAUSE);
        self.read_journal();
        self.row_count > before
    }

    /// The owner has given a volume up, to which a task that is cut off may still write.
    pub(super) fn give_up_writers(&mut self) {
        self.read_journal();
        self.given_up.clone_from(&self.writers);
    }
}

impl Life<'_> {
    /// Panics if a confirmed row is in no listed copy. Files and lists change while the test reads
    /// them, so it makes several attempts.
    pub(super) fn check_rows(&mut self) {
        let mut lost = Rows::new();

        for attempt in 0..ATTEMPTS {
            if attempt == HEALING_ATTEMPT {
                self.heal();
            }
            self.wait_for_view();

            lost = self.missing_rows(self.ledger.confirmed.clone(), Copies::All);
            if lost.is_empty() {
                let found = self.ledger.confirmed.len();
                let excused = self.ledger.row_count - found;
                eprintln!("# checked: {found} rows are there, and {excused} are excused");
                return;
            }
            sleep(PAUSE);
        }

        let listed = Value::from(self.view.volumes.clone());
        panic!(
            "{} rows are lost: {lost:?}\nskep lists {listed:#}",
            lost.len()
        );
    }

    /// Call this after an accident, or after the owner has agreed to a loss. What has survived in
    /// these copies must still not be lost.
    pub(super) fn excuse_what_is_gone(&mut self, copies: Copies) {
        self.ledger.read_journal();
        let mut gone = self.missing_rows(self.ledger.confirmed.clone(), copies);

        // A copy may have changed or moved while it was read.
        if !gone.is_empty() {
            self.refresh_view();
            gone = self.missing_rows(gone, copies);
        }

        self.ledger.confirmed.retain(|it| !gone.contains(it));
        eprintln!("# that excuses {} rows", gone.len());
    }

    pub(super) fn wait_for_view(&mut self) {
        for attempt in 0..ATTEMPTS {
            if attempt == HEALING_ATTEMPT {
                self.heal();
            }

            self.refresh_view();
            if self.view.manager.is_some() {
                return;
            }
            sleep(PAUSE);
        }
        panic!("there is no leader, although all boards run");
    }

    /// Returns `None` if the board has no directory for the volume.
    pub(super) fn rows_on(&self, board: usize, volume: &str) -> Option<Rows> {
        self.rows_at(board, &directories_of(volume), volume)
    }

    pub(super) fn rows_in_snapshot(&self, snapshot: &Value, volume: &str) -> Option<Rows> {
        let board = board_named(text(snapshot, "Node"))?;
        let id = text(snapshot, "ID");
        let mut paths = format!("docker/.skep-copies/{id} data/.skep-copies/{id}");

        // Its files may still be where the live data was.
        if snapshot["Status"] == "pending" {
            paths += &format!(" {}", directories_of(volume));
        }
        self.rows_at(board, &paths, volume)
    }

    /// Returns those of the rows that are in none of the copies that `volume inspect` lists.
    fn missing_rows(&self, mut rows: Rows, copies: Copies) -> Rows {
        for inspected in &self.view.volumes {
            let volume = text(inspected, "Name");

            let holders = list(inspected, "Holders").filter(|it| it["State"] != "removing");
            let boards = holders.filter_map(|it| board_named(text(it, "Node")));
            let on_boards = boards.map(|it| self.rows_on(it, volume));

            let counts = |it: &&Value| copies == Copies::All || is_lasting(it);
            let snapshots = list(inspected, "Snapshots").filter(counts);
            let in_snapshots = snapshots.map(|it| self.rows_in_snapshot(it, volume));

            for found in on_boards.chain(in_snapshots).flatten() {
                rows.retain(|it| !found.contains(it));
                if rows.is_empty() {
                    return rows;
                }
            }
        }
        rows
    }

    /// Looks at these paths of a card, also on a disk that isn't mounted. Returns `None` if none of
    /// them exists.
    fn rows_at(&self, board: usize, paths: &str, volume: &str) -> Option<Rows> {
        let scratch = scratch_folder();
        let script = format!(
            "for path in {paths}; do for it in $path {UNMOUNTED}/$path; do
                 [ -L $it ] || [ ! -d $it ] || cp -a $it/. $(mktemp -d -p {}) || true
             done; done",
            scratch.path().display()
        );
        self.lab.host(board).on_card(&script).ok();

        let copies = std::fs::read_dir(&scratch).expect("the folder exists");
        let rows = copies
            .flatten()
            .map(|it| self.database.rows_in(&it.path(), volume));
        rows.map(Rows::from_iter).reduce(|all, it| &all | &it)
    }
}

/// A standby that has yet to report its status still follows its primary.
fn is_lasting(snapshot: &Value) -> bool {
    if snapshot["Kind"] == "standby" {
        snapshot["Status"] == "diverged"
    } else {
        snapshot["Status"] != "ancestor"
    }
}

/// Returns where a card may have a volume or a bind mount, as words for the shell.
pub(super) fn directories_of(volume: &str) -> String {
    match volume.strip_prefix("/var/lib/") {
        Some(path) => path.to_owned(),
        None => format!("docker/skep-volumes/{volume} docker/volumes/{volume}/_data"),
    }
}
