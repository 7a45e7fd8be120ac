//! Notices that a volume has lost most of its content between two points.
//!
//! A volume that is empty at a sync is easy to see. But a database that finds its folder empty
//! creates new files within seconds, with the same names and nearly the same size. Only their
//! creation times show that they are other files.

use serde::{Deserialize, Serialize};

/// Programs such as Redis save their state to a new file, which they rename over the old one. So
/// the replacement of this few files is no loss, unless the volume has shrunk by a tenth, or has
/// doubled.
const REWRITTEN_FILES_MAX: u64 = 8;
/// Below this size, it is usual that a state doubles.
const SMALL_BYTES: u64 = 64 << 10;
/// Growth from less than this is no loss: MariaDB writes a tiny test file before its first tables.
const STATE_BYTES_MIN: u64 = 512;

/// A count of the files in a volume. Folders do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Census {
    pub files: u64,
    pub bytes: u64,
    /// When the newest file was created. It is 0 on a file system that does not record that.
    newest_nanos: i64,
}

/// Counts the files of a volume, and compares them with its previous point.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recount {
    before: Census,
    now: Census,
    /// The size of the files that are old enough to have been in the previous point.
    surviving_bytes: u64,
}

impl Recount {
    pub fn after(before: Census) -> Recount {
        Recount {
            before,
            ..Recount::default()
        }
    }

    pub fn add_file(&mut self, size_bytes: u64, created_nanos: i64) {
        self.now.files += 1;
        self.now.bytes = self.now.bytes.saturating_add(size_bytes);
        self.now.newest_nanos = self.now.newest_nanos.max(created_nanos);

        if created_nanos <= self.before.newest_nanos {
            self.surviving_bytes = self.surviving_bytes.saturating_add(size_bytes);
        }
    }

    pub fn census(&self) -> Census {
        self.now
    }

    /// Whether the volume was emptied, or more than half of its content is gone or replaced.
    pub fn shows_loss(&self) -> bool {
        let Recount {
            before,
            now,
            surviving_bytes,
        } = *self;
        if now.files == 0 {
            return before.files > 0;
        }

        let has_shrunk = now.bytes < before.bytes - before.bytes / 10;
        let has_doubled = now.bytes / 2 > before.bytes
            && now.bytes > SMALL_BYTES
            && before.bytes >= STATE_BYTES_MIN;
        let is_rewritten = before.files <= REWRITTEN_FILES_MAX && !has_shrunk && !has_doubled;
        surviving_bytes < before.bytes / 2 && !is_rewritten
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
                (0..files).for_each(|_| recount.add_file(size_bytes, created));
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
