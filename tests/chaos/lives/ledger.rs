//! The rules of a life. They look at what the databases report, at what skep lists, and at the rows
//! that a database finds in the listed copies.

use super::Life;
use super::accidents::{UNMOUNTED, directory_of};
use super::view::{board_named, list};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;
use tests::cluster::text;
use tests::hosts::Lab;

/// The container of Docker Compose reports this as its stack.
pub(super) const COMPOSE: &str = "compose";
const ATTEMPTS: usize = 20;
/// A node that is cut off cannot report where it has put a copy, so the faults end at this attempt.
const HEALING_ATTEMPT: usize = 5;
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Ledger {
    /// The databases of all hosts append to this file.
    pub(super) journal: String,
    read_bytes: usize,
    row_count: usize,
    /// The rows that a database has confirmed, and that must still exist.
    confirmed: BTreeSet<String>,
    writers: BTreeSet<String>,
    given_up_writers: BTreeSet<String>,
    /// The owner has agreed to a question about a second writer.
    pub(super) may_share: bool,
}

/// Which listed copies count.
#[derive(Clone, Copy, PartialEq)]
enum Copies {
    All,
    /// Those that cannot expire.
    Lasting,
}

enum Place<'a> {
    Directory(String),
    Replica { folder: String, volume: &'a str },
}

impl Ledger {
    pub(super) fn create(lab: &Lab) -> Ledger {
        let journal = format!("{}/journal", lab.folder().display());
        std::fs::write(&journal, "").expect("the lab's folder is writable");
        Ledger {
            journal,
            ..Ledger::default()
        }
    }

    /// Panics at a second writer. The owner may agree to sharing with another stack, but means a
    /// stack to have one database.
    pub(super) fn read_journal(&mut self) {
        let journal = std::fs::read_to_string(&self.journal).expect("the journal exists");
        let lines = journal[self.read_bytes..].split_inclusive('\n');

        // The last line may be half written.
        for line in lines.filter(|it| it.ends_with('\n')) {
            self.read_bytes += line.len();
            match Vec::from_iter(line.split_whitespace())[..] {
                // skep has confirmed nothing about the rows of other containers.
                ["row", COMPOSE, ..] => {}
                ["row", _, writer, number] => {
                    self.row_count += 1;
                    self.writers.insert(writer.to_owned());
                    if !self.given_up_writers.contains(writer) {
                        self.confirmed.insert(format!("{writer}-{number}"));
                    }
                }
                ["second", stack, first] => assert!(
                    self.may_share && stack != first && first != COMPOSE,
                    "a database of {stack} has started on the directory of one of {first}"
                ),
                _ => panic!("a database reports: {line}"),
            }
        }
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
        self.given_up_writers.clone_from(&self.writers);
    }
}

impl Life<'_> {
    /// Panics if a confirmed row is in no listed copy. Files and lists change while the test reads
    /// them, so it makes several attempts.
    pub(super) fn check_rows(&mut self) {
        self.ledger.read_journal();
        let mut lost = BTreeSet::new();

        for attempt in 0..ATTEMPTS {
            if attempt == HEALING_ATTEMPT {
                self.heal();
            }
            self.wait_for_view();

            lost = self.missing_rows(Copies::All);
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

    /// Call this after an accident, or after the owner has agreed to a loss. What has survived that
    /// must still not be lost, unless it is only in a copy whose end skep has announced before.
    pub(super) fn excuse_what_is_gone(&mut self) {
        self.ledger.read_journal();

        let gone = self.missing_rows(Copies::Lasting);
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

    fn missing_rows(&self, copies: Copies) -> BTreeSet<String> {
        let mut missing = self.ledger.confirmed.clone();

        for place in self
            .view
            .volumes
            .iter()
            .flat_map(|it| self.places(it, copies))
        {
            if missing.is_empty() {
                break;
            }
            let rows = match place {
                Place::Directory(path) => self.database.rows_in_directory(&path),
                Place::Replica { folder, volume } => self.database.rows_in_replica(&folder, volume),
            };
            for row in rows {
                missing.remove(&row);
            }
        }
        missing
    }

    /// Returns where the copies are that `volume inspect` lists.
    fn places<'v>(&self, inspected: &'v Value, copies: Copies) -> Vec<Place<'v>> {
        let volume = text(inspected, "Name");
        let mut places = Vec::new();

        for holder in list(inspected, "Holders").filter(|it| it["State"] != "removing") {
            let directories = self.paths(holder, &directory_of(volume));
            places.extend(directories.into_iter().map(Place::Directory));
        }

        for snapshot in list(inspected, "Snapshots") {
            let may_expire = snapshot["Status"] == "ancestor" && snapshot["Kind"] != "standby";
            if copies == Copies::Lasting && may_expire {
                continue;
            }

            for disk in ["docker", "data"] {
                let path = format!("{disk}/.skep-copies/{}", text(snapshot, "ID"));
                for folder in self.paths(snapshot, &path) {
                    places.extend(places_in_snapshot(folder, volume));
                }
            }
        }
        places
    }

    /// Looks for a path on the node of a copy, also on a disk that is not mounted.
    fn paths(&self, copy: &Value, path: &str) -> Vec<String> {
        let Some(board) = copy["Node"].as_str().and_then(board_named) else {
            return Vec::new();
        };
        let folder = self.folder(board);

        let mut paths = vec![
            format!("{folder}/{path}"),
            format!("{folder}/{UNMOUNTED}/{path}"),
        ];
        paths.retain(|it| Path::new(it).exists());
        paths
    }
}

/// A snapshot of ordinary folders names them by their positions, so each one is a place.
fn places_in_snapshot(folder: String, volume: &str) -> Vec<Place<'_>> {
    let Ok(entries) = std::fs::read_dir(format!("{folder}/volumes")) else {
        return vec![Place::Replica { folder, volume }];
    };

    let paths = entries.flatten().map(|it| it.path().display().to_string());
    paths.map(Place::Directory).collect()
}
