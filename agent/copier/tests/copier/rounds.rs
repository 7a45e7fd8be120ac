//! When the sender pauses, what it reads and sends, and how much the replica writes.

use crate::support::{BLOCK, Event, FakePause, Group, Link, Random, wait_for_tick};
use copier::{DiskOperation, Outcome, PauseError, Point, Replica, SendError};
use std::assert_matches;
use std::cell::Cell;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Manifests, listings and the framing of a few blocks need less than this.
const OVERHEAD_BYTES: usize = 4096;

/// A stream that asks a function how many bytes it may write.
struct Gate<F: FnMut(usize) -> usize>(UnixStream, F);

#[derive(Clone, Default)]
struct Operations(Arc<Mutex<Vec<DiskOperation>>>);

#[test]
fn an_idle_group_causes_no_pause_no_read_and_no_write() {
    let group = Group::new();
    group.write("a/file", "content");
    let operations = Operations::default();
    let mut link = operations.connect(&group);
    link.sync(&group);
    link.sync_until_idle();
    operations.take();

    fs::read(group.path("a/file")).unwrap();
    let report = link.try_sync().unwrap();

    assert_matches!(report.outcome, Outcome::Unchanged(_));
    assert_eq!(report.file_count, 1);
    assert!(report.pauses.is_empty());
    assert_eq!(report.read_bytes, 0);
    assert_eq!(report.sent_bytes, 0);
    // The test's own checkout may be removed late.
    assert!(
        operations
            .take()
            .iter()
            .all(|it| *it == DiskOperation::Remove)
    );
}

#[test]
fn new_data_is_written_once_and_overwritten_blocks_twice() {
    type Case = (&'static str, fn(&Group), usize);
    let cases: [Case; 5] = [
        (
            "new",
            |it| it.write("a/x/file", Random(1).bytes(20 * BLOCK)),
            20,
        ),
        (
            "appended",
            |it| it.write_at("a/x/file", 20 * BLOCK, &[1; 5 * BLOCK]),
            5,
        ),
        (
            "overwritten",
            |it| it.write_at("a/x/file", BLOCK, &[2; 3 * BLOCK]),
            6,
        ),
        (
            "the same again",
            |it| it.write_at("a/x/file", BLOCK, &[2; 3 * BLOCK]),
            0,
        ),
        (
            "renamed",
            |it| fs::rename(it.path("a/x"), it.path("a/y")).unwrap(),
            0,
        ),
    ];
    let group = Group::new();
    let operations = Operations::default();
    let mut link = operations.connect(&group);

    for (case, change, blocks) in cases {
        wait_for_tick();
        change(&group);
        link.sync(&group);

        let written_bytes = operations.take_written_bytes();
        let expected = blocks * BLOCK..blocks * BLOCK + OVERHEAD_BYTES;
        assert!(expected.contains(&written_bytes), "{case}: {written_bytes}");
    }
}

#[test]
fn a_new_connection_sends_only_changed_and_damaged_blocks() {
    let group = Group::new();
    group.write("a/file", Random(1).bytes(20 * BLOCK));
    let mut link = group.connect();
    link.sync(&group);
    link.close().unwrap();

    group.write_at("a/file", 0, b"changed");
    let replica = Replica::open(&group.replica).unwrap();
    let stored = replica.checkout().unwrap().join("a/file");
    group.write_at(stored.to_str().unwrap(), 7 * BLOCK, b"damaged");

    let mut link = group.connect_with(replica, |it| it);
    let sent_bytes = link.sync(&group).sent_bytes as usize;
    assert!(sent_bytes < 2 * BLOCK + OVERHEAD_BYTES, "{sent_bytes}");
}

#[test]
fn large_changes_are_copied_between_pauses_with_progress() {
    let group = Group::new();
    group.touch_large_file();
    group.write_at("a/large", 0, &Random(1).bytes(20 * BLOCK));
    wait_for_tick();
    let mut link = group.connect();

    let mut progress = Vec::new();
    let mut pause = FakePause(|_| Ok(()));
    let report = link
        .sender
        .sync(&mut pause, 1234, |it| progress.push(it))
        .unwrap();

    link.committed(&report).assert_equals(&group.snapshot());
    assert_eq!(report.pauses.len(), 2);
    assert!(progress.len() > 1 && progress.is_sorted_by_key(|it| it.read_bytes));
    assert!(progress.iter().all(|it| it.total_bytes == 64 << 20));
    // So neither pause has read anything.
    assert_eq!(progress.last().unwrap().read_bytes, report.read_bytes);

    link.close().unwrap();
    let point = Point {
        number: 1,
        time_ms: 1234,
    };
    assert_eq!(Replica::open(&group.replica).unwrap().point(), Some(point));
}

#[test]
fn a_large_file_that_never_rests_is_read_in_the_last_pause() {
    let group = Group::new();
    let mut link = group.connect();
    let mut pause = FakePause(|event| {
        if event == Event::Freeze {
            group.touch_large_file();
        }
        Ok(())
    });

    let report = link.sender.sync(&mut pause, 0, |_| {}).unwrap();
    link.committed(&report).assert_equals(&group.snapshot());
    assert_eq!(report.pauses.len(), 5);
}

#[test]
fn a_pause_that_is_too_short_or_ends_early_keeps_the_previous_point() {
    let mut group = Group::new();
    group.write("a/file", "old");
    let mut link = group.connect();
    link.sync(&group);
    let previous = group.snapshot();
    group.write("a/file", "new");

    for failing in [Event::Freeze, Event::Thaw] {
        let mut events = Vec::new();
        let mut pause = FakePause(|event| {
            events.push(event);
            if event == failing {
                return Err(PauseError::Expired);
            }
            Ok(())
        });
        let report = link.sender.sync(&mut pause, 0, |_| {}).unwrap();
        assert_eq!(report.outcome, Outcome::TooBusy);
        assert_eq!(events, [Event::Freeze, Event::Thaw]);
    }
    link.close().unwrap();

    group.options.max_pause = Duration::ZERO;
    let mut link = group.connect();
    assert_eq!(link.try_sync().unwrap().outcome, Outcome::TooBusy);
    link.close().unwrap();
    group.stored().assert_equals(&previous);
}

/// The change is larger than the sender's memory for a pause.
#[test]
fn a_pause_never_uses_the_network() {
    let group = Group::new();
    group.write("a/file", Random(1).bytes(7 << 20));
    let is_frozen = Cell::new(false);
    let mut link = group.connect_with(Replica::open(&group.replica).unwrap(), |stream| {
        Gate(stream, |bytes| {
            assert!(!is_frozen.get());
            bytes
        })
    });

    let mut pause = FakePause(|event| {
        is_frozen.set(event == Event::Freeze);
        Ok(())
    });
    let report = link
        .sender
        .sync(&mut pause, 0, |_| panic!("a pause reads it"))
        .unwrap();
    link.committed(&report).assert_equals(&group.snapshot());
}

#[test]
fn an_error_in_a_pause_thaws_and_commits_nothing() {
    let mut group = Group::new();
    group.options.scratch_folder = group.outside("missing");
    group.write("a/file", Random(1).bytes(7 << 20));
    let mut link = group.connect();

    let mut last_event = None;
    let mut pause = FakePause(|event| {
        last_event = Some(event);
        Ok(())
    });
    let result = link.sender.sync(&mut pause, 0, |_| {});

    assert_matches!(result, Err(SendError::Scratch { .. }));
    assert_eq!(last_event, Some(Event::Thaw));
    assert_matches!(link.try_sync(), Err(SendError::Ended));
    link.close().unwrap();
    assert_eq!(Replica::open(&group.replica).unwrap().point(), None);
}

#[test]
fn a_panic_in_a_pause_thaws() {
    let group = Group::new();
    let mut link = group.connect();
    let mut is_thawed = false;
    let mut pause = FakePause(|event| {
        assert_eq!(event, Event::Thaw, "this panic is part of the test");
        is_thawed = true;
        Ok(())
    });

    let sync = AssertUnwindSafe(|| link.sender.sync(&mut pause, 0, |_| {}));
    assert!(panic::catch_unwind(sync).is_err());
    assert!(is_thawed);
}

#[test]
fn a_connection_that_breaks_anywhere_keeps_the_previous_point() {
    let group = Group::new();
    group.write("a/file", Random(1).bytes(2 * BLOCK));
    let mut link = group.connect();
    link.sync(&group);
    link.close().unwrap();
    let previous = group.snapshot();
    group.write("a/file", Random(2).bytes(3 * BLOCK));
    group.write("b/new", "content");

    for limit in (0..3 * BLOCK).step_by(4099) {
        let remaining = Cell::new(usize::MAX);
        let mut link = group.connect_with(Replica::open(&group.replica).unwrap(), |stream| {
            Gate(stream, |bytes| {
                let allowed = bytes.min(remaining.get());
                remaining.set(remaining.get() - allowed);
                allowed
            })
        });
        remaining.set(limit);

        assert_matches!(link.try_sync(), Err(SendError::Connection(_)));
        // The replica only has an error if the stream has ended within a message.
        drop(link.close());
        group.stored().assert_equals(&previous);
    }
    group.connect().sync(&group);
}

#[test]
fn the_final_round_reads_only_the_rest_and_refuses_a_running_writer() {
    let group = Group::new();
    group.write("a/clean", Random(1).bytes(9 * BLOCK));
    group.write("b/other", "old");
    let mut link = group.connect();
    link.sync(&group);
    link.sync_until_idle();

    // The first file is being read when it changes, and the scan has yet to reach the second one.
    for (changed, expected) in [("a/last", "a/last"), ("b/other", "b")] {
        group.write("a/last", "words");
        let mut pending = Some(changed);
        let result = link.sender.sync_stopped(0, |_| {
            if let Some(path) = pending.take() {
                group.write(path, "further words");
            }
        });
        assert_matches!(result, Err(SendError::OtherWriter(it)) if it == group.path(expected));
    }

    let report = link.sender.sync_stopped(0, |_| {}).unwrap();
    link.committed(&report).assert_equals(&group.snapshot());
    assert!(report.read_bytes < BLOCK as u64);
}

impl Operations {
    fn connect(&self, group: &Group) -> Link {
        let list = Arc::clone(&self.0);
        let observer = move |it| list.lock().unwrap().push(it);
        group.connect_with(
            Replica::open_observed(&group.replica, observer).unwrap(),
            |it| it,
        )
    }

    fn take(&self) -> Vec<DiskOperation> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    fn take_written_bytes(&self) -> usize {
        let mut total = 0;
        for operation in self.take() {
            if let DiskOperation::Write { bytes } = operation {
                total += bytes;
            }
        }
        total
    }
}

impl<F: FnMut(usize) -> usize> Read for Gate<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<F: FnMut(usize) -> usize> Write for Gate<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let allowed = self.1(bytes.len());
        self.0.write(&bytes[..allowed])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
