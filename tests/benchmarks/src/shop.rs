//! Postgres with an application that keeps inserting rows. Benchmarks use it to count lost rows.

use std::collections::BTreeSet;
use std::path::PathBuf;
use tests::hosts::Lab;

/// A shell command for the database's container that prints the ID of each row.
pub const SELECT_ROWS: &str =
    "/usr/lib/postgresql/*/bin/psql -At -h /tmp -U postgres -c 'SELECT id FROM rows'";

/// The file in which the application notes each row that Postgres has confirmed.
#[derive(Debug)]
pub struct Journal(PathBuf);

impl Journal {
    /// All hosts see the file. With the name of a socket, it is not the application's data.
    pub fn create(lab: &Lab) -> Journal {
        let path = lab.folder().join("journal.sock");
        std::fs::write(&path, "").expect("the lab's folder is writable");
        Journal(path)
    }

    /// Returns the Compose file that writes to this journal, with this value for `x-standby`.
    pub fn compose_file(&self, standby: &str) -> String {
        include_str!("shop.yml")
            .replace("JOURNAL", &self.0.display().to_string())
            .replace("STANDBY", standby)
    }

    /// Returns the IDs of the rows. An ID is also the row's time in seconds.
    pub fn confirmed(&self) -> Vec<String> {
        let journal = std::fs::read_to_string(&self.0).expect("the journal exists");
        journal.lines().map(str::to_owned).collect()
    }

    /// Returns the confirmed rows that are not in the result of `select`, which runs [`SELECT_ROWS`].
    pub fn lost(&self, select: impl FnOnce() -> Vec<String>) -> Vec<String> {
        // The journal is read first, because the application goes on.
        let mut rows = self.confirmed();
        let found = BTreeSet::from_iter(select());

        rows.retain(|it| !found.contains(it));
        rows
    }
}
