//! Files that keep changing, and are too large to be read in a pause.

use crate::support::mount::Mount;
use crate::support::{BLOCK, Event, FakePause, Group, Random, wait_for_tick};
use copier::{Outcome, Pause, PauseError};
use std::time::{Duration, Instant};

/// This is more than the budget of the first short pause.
const LARGE_BYTES: usize = 33 << 20;

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn with_reflinks_a_file_is_read_after_the_pause_as_it_was_in_the_pause() {
    for file_system in ["xfs", "btrfs"] {
        let group = Group::new();
        let _mount = Mount::formatted(file_system, &group.outside("image"), &group.path("a"));
        group.write("a/large", Random(1).bytes(LARGE_BYTES));
        let mut link = group.connect();

        for byte in 1..=2 {
            wait_for_tick();
            let in_pause = group.snapshot();
            let mut pause = FakePause(|event| {
                if event == Event::Thaw {
                    group.write_at("a/large", 9 * BLOCK, &[byte; 8]);
                }
                Ok(())
            });

            let mut read_outside_bytes = 0;
            let synced = link
                .sender
                .sync(&mut pause, 0, |it| read_outside_bytes = it.read_bytes);
            let report = synced.unwrap();

            link.committed(&report).assert_equals(&in_pause);
            assert_eq!(report.pauses.len(), 1, "{file_system}");
            assert_eq!(report.read_bytes, read_outside_bytes, "{file_system}");
        }
        link.close().unwrap();
    }
}

struct NoWriters;

impl Pause for NoWriters {
    fn has_writers(&self) -> bool {
        false
    }

    fn freeze(&mut self, _: Instant) -> Result<(), PauseError> {
        Ok(())
    }

    fn thaw(&mut self) -> Result<(), PauseError> {
        Ok(())
    }
}

#[test]
fn a_hopeless_sync_is_not_repeated_while_the_writers_run() {
    let mut group = Group::new();
    group.options.max_pause = Duration::ZERO;
    group.write("a/large", Random(1).bytes(LARGE_BYTES));
    let mut link = group.connect();

    let first = link.try_sync().unwrap();
    assert_eq!(first.outcome, Outcome::TooBusy);
    assert!(first.needed_pause > Some(Duration::ZERO));

    let second = link.try_sync().unwrap();
    assert_eq!(second.needed_pause, first.needed_pause);
    assert_eq!((second.pauses.len(), second.read_bytes), (0, 0));

    let last = link.sender.sync(&mut NoWriters, 0, |_| {}).unwrap();
    link.committed(&last).assert_equals(&group.snapshot());
}
