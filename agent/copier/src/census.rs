//! Notices that a volume has lost most of its content between two points.
//!
//! A volume that is empty at a sync is easy to see. But a database that finds its folder empty
//! creates new files within seconds, with the same names and nearly the same size. Only their
//! creation times show that they are other files.
//!
//! Programs such as Redis replace their files too: they save their state to a new file, and rename
//! that over the old one. This is no loss, and leaves the *permanent* entries alone: folders, and
//! files that are edited in place, like those of SQLite.

use serde::{Deserialize, Serialize};

/// This file is copied, but not counted. MariaDB and MySQL create it with 12 MiB at each start, and
/// delete it when they stop. That is most of a small blog, whose restart would look like a loss.
pub(crate) const SCRATCH_FILE: &[u8] = b"ibtmp1";

/// A program that saves by renaming has no more files than this.
const REWRITTEN_FILES_MAX: u64 = 8;
/// Below this size, it is usual that a state doubles.
const SMALL_BYTES: u64 = 64 << 10;
/// Growth from less than this is no loss: MariaDB writes a tiny test file before its first tables.
const STATE_BYTES_MIN: u64 = 512;
/// A slow card saves a file within this time, and a second more for each megabyte.
const SAVE_NANOS: i64 = 2_000_000_000;
const SAVE_NANOS_PER_BYTE: u64 = 1_000;

/// The btime and the mtime of a file.
#[derive(Clone, Copy, Debug)]
pub struct FileTimes {
    pub created_nanos: i64,
    pub modified_nanos: i64,
}

impl FileTimes {
    /// Returns the times of a file that was written in one moment.
    pub fn at(nanos: i64) -> FileTimes {
        FileTimes {
            created_nanos: nanos,
            modified_nanos: nanos,
        }
    }

    /// Whether the file was written to later than one save can explain.
    ///
    /// A later ctime is no sign of a rename: SQLite calls `fchown` each time that it opens its log.
    fn is_edited_in_place(self, size_bytes: u64) -> bool {
        let save_nanos =
            SAVE_NANOS.saturating_add_unsigned(size_bytes.saturating_mul(SAVE_NANOS_PER_BYTE));
        self.modified_nanos.saturating_sub(self.created_nanos) > save_nanos
    }
}

/// A count of what is in a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Census {
    pub files: u64,
    pub bytes: u64,
    permanent_entries: u64,
    /// When the newest entry was created. It is 0 on a file system that does not record that.
    newest_nanos: i64,
}

/// Counts the files of a volume, and compares them with its previous point.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recount {
    before: Census,
    now: Census,
    /// The size of the files that are old enough to have been in the previous point.
    surviving_bytes: u64,
    surviving_permanent_entries: u64,
}

impl Recount {
    pub fn after(before: Census) -> Recount {
        Recount {
            before,
            ..Recount::default()
        }
    }

    pub fn add_file(&mut self, size_bytes: u64, times: FileTimes) {
        let created_nanos = times.created_nanos;

        self.now.files += 1;
        self.now.bytes = self.now.bytes.saturating_add(size_bytes);
        self.now.newest_nanos = self.now.newest_nanos.max(created_nanos);

        if created_nanos <= self.before.newest_nanos {
            self.surviving_bytes = self.surviving_bytes.saturating_add(size_bytes);
        }

        if times.is_edited_in_place(size_bytes) {
            self.add_permanent_entry(created_nanos);
        }
    }

    pub(crate) fn add_folder(&mut self, created_nanos: i64) {
        self.now.newest_nanos = self.now.newest_nanos.max(created_nanos);
        self.add_permanent_entry(created_nanos);
    }

    fn add_permanent_entry(&mut self, created_nanos: i64) {
        self.now.permanent_entries += 1;
        if created_nanos <= self.before.newest_nanos {
            self.surviving_permanent_entries += 1;
        }
    }

    pub fn census(&self) -> Census {
        self.now
    }

    /// Whether the volume was emptied, or more than half of its content is gone or replaced.
    pub fn shows_loss(&self) -> bool {
        if self.now.files == 0 {
            return self.before.files > 0;
        }
        self.surviving_bytes < self.before.bytes / 2 && !self.looks_like_save()
    }

    /// Whether a few files were replaced by others of about the same size, and nothing else.
    fn looks_like_save(&self) -> bool {
        let Recount { before, now, .. } = *self;

        let has_shrunk = now.bytes < before.bytes - before.bytes / 10;
        let has_doubled = now.bytes / 2 > before.bytes
            && now.bytes > SMALL_BYTES
            && before.bytes >= STATE_BYTES_MIN;
        let has_permanent_entries = self.surviving_permanent_entries >= before.permanent_entries;

        before.files <= REWRITTEN_FILES_MAX && has_permanent_entries && !has_shrunk && !has_doubled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_a_file_show_whether_it_is_edited_in_place() {
        for (case, size_bytes, modified_seconds, expected) in [
            ("a small dump", 100_000, 1, false),
            ("a large dump", 100_000_000, 60, false),
            ("a copy of an old file", 100_000, -9_000, false),
            ("a young database", 100_000, 5, true),
        ] {
            let times = FileTimes {
                created_nanos: 0,
                modified_nanos: modified_seconds * 1_000_000_000,
            };
            assert_eq!(times.is_edited_in_place(size_bytes), expected, "{case}");
        }
    }

    #[test]
    fn only_the_loss_of_most_content_counts() {
        // The number and the size of files: before, of those that are left, and of new ones.
        for (case, before, left, new, is_loss) in [
            ("the first files", (0, 0), (0, 0), (5, 100), false),
            ("the start of MariaDB", (1, 9), (0, 0), (200, 9_000), false),
            ("an emptied inbox", (1, 0), (0, 0), (0, 0), true),
            ("some deleted photos", (100, 100), (60, 100), (0, 0), false),
            ("most photos deleted", (100, 100), (40, 100), (0, 0), true),
            ("a new Postgres", (900, 100), (0, 0), (900, 100), true),
            ("a new SQLite", (1, 900), (0, 0), (1, 100), true),
            ("one with a long log", (1, 900), (0, 0), (2, 90_000), true),
            ("a truncated file", (1, 900), (1, 0), (0, 0), true),
            ("a new dump of Redis", (1, 900), (0, 0), (1, 890), false),
        ] {
            let add = |recount: &mut Recount, (files, size_bytes), created| {
                (0..files).for_each(|_| recount.add_file(size_bytes, FileTimes::at(created)));
            };

            let mut first = Recount::default();
            add(&mut first, before, 1);

            let mut second = Recount::after(first.census());
            add(&mut second, left, 1);
            add(&mut second, new, 2);
            assert_eq!(second.shows_loss(), is_loss, "{case}");
        }
    }
}
