//! After a sync whose pause would have been too long, the next ones would freeze the writers and
//! read their files for nothing. So they are left out until something gives them a chance.

use super::scan::DirtyFile;
use std::time::{Duration, Instant};

/// The wait is this many times as long as the sync that has failed.
const WAIT_FACTOR: u32 = 20;
const WAIT_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct BackOff {
    pub(super) needed_pause: Duration,
    failed_max_pause: Duration,
    until: Instant,
    /// The largest file that was not clean, if reading is what takes too long.
    busy_file: Option<DirtyFile>,
    unchanged_since: Instant,
}

impl BackOff {
    pub(super) fn new(
        needed_pause: Duration,
        failed_max_pause: Duration,
        busy_file: Option<DirtyFile>,
        sync_time: Duration,
        now: Instant,
    ) -> Self {
        Self {
            needed_pause,
            failed_max_pause,
            until: now + (sync_time * WAIT_FACTOR).min(WAIT_MAX),
            busy_file,
            unchanged_since: now,
        }
    }

    /// `largest` is the largest file that is not clean now.
    pub(super) fn has_ended(
        &mut self,
        max_pause: Duration,
        largest: Option<DirtyFile>,
        now: Instant,
    ) -> bool {
        if now >= self.until || max_pause > self.failed_max_pause {
            return true;
        }
        let Some(busy) = &mut self.busy_file else {
            return false;
        };
        let Some(largest) = largest.filter(|it| it.bytes > busy.bytes / 2) else {
            return true;
        };

        // A file that rests for as long as it takes to read it needs no long pause.
        if std::mem::replace(&mut busy.stamp, largest.stamp) != largest.stamp {
            self.unchanged_since = now;
        }
        now - self.unchanged_since > self.needed_pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sender::stamp::Stamp;

    #[test]
    fn a_back_off_ends_when_a_sync_has_a_chance() {
        let seconds = Duration::from_secs;
        let file = |bytes, stamp| {
            Some(DirtyFile {
                bytes,
                stamp: Stamp(stamp),
            })
        };
        let start = Instant::now();

        for (case, max_pause, largest, after, expected) in [
            ("still busy", 1, file(100, 2), 60, false),
            ("a short rest", 1, file(100, 1), 5, false),
            ("a long rest", 1, file(100, 1), 60, true),
            ("a longer pause", 2, file(100, 2), 1, true),
            ("the file is gone", 1, file(3, 2), 1, true),
            ("much later", 1, file(100, 2), 400, true),
        ] {
            let mut back_off =
                BackOff::new(seconds(10), seconds(1), file(100, 1), seconds(20), start);
            let has_ended = back_off.has_ended(seconds(max_pause), largest, start + seconds(after));
            assert_eq!(has_ended, expected, "{case}");
        }
    }
}
