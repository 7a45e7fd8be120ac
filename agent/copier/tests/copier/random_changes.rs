//! Changes files at random whenever the writers are not frozen. Each point must equal the volumes
//! as they were in its last pause.

use crate::support::snapshot::Snapshot;
use crate::support::{BLOCK, Event, FakePause, Group, Random, wait_for_tick};
use copier::{Outcome, PauseError};
use rustix::fs::FallocateFlags;
use std::cell::RefCell;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

const NAMES: [&str; 3] = ["x", "y", "z"];

#[test]
fn each_point_equals_the_volumes_in_its_last_pause() {
    for seed in 0..4 {
        eprintln!("seed: {seed}");
        let points = run(seed);
        assert!(points > 10, "only {points} points were committed");
    }
}

fn run(seed: u64) -> u32 {
    let group = Group::new();
    group.write("a/keep", "content");
    group.write("b/keep", "content");
    let random = RefCell::new(Random(seed));
    let one_in = |count| random.borrow_mut().below(count) == 0;
    let change = |count| {
        for _ in 0..count {
            // Many changes are impossible, such as writing to a folder.
            drop(change_something(&group, &mut random.borrow_mut()));
        }
    };

    let mut link = group.connect();
    let mut last_point = Snapshot::default();
    let mut points = 0;
    for _ in 0..40 {
        change(6);
        if one_in(3) {
            group.touch_large_file();
        }
        if one_in(2) {
            wait_for_tick();
        }

        let mut frozen = Snapshot::default();
        let mut pause = FakePause(|event| {
            match event {
                Event::Freeze => frozen = group.snapshot(),
                Event::Thaw if one_in(6) => return Err(PauseError::Expired),
                Event::Thaw => change(2),
            }
            Ok(())
        });
        let report = link.sender.sync(&mut pause, 0, |_| change(1)).unwrap();

        match report.outcome {
            Outcome::Committed(_) => {
                last_point = link.committed(&report);
                last_point.assert_equals(&frozen);
                points += 1;
            }
            Outcome::Unchanged(_) if report.pauses.is_empty() => {
                last_point.assert_equals(&group.snapshot());
            }
            Outcome::Unchanged(_) => last_point.assert_equals(&frozen),
            Outcome::TooBusy => {}
        }

        if points > 0 && one_in(8) {
            link.close().unwrap();
            group.stored().assert_equals(&last_point);
            link = group.connect();
        }
    }

    link.close().unwrap();
    points
}

fn change_something(group: &Group, random: &mut Random) -> io::Result<()> {
    let volume = group.path(["a", "b"][random.below(2)]);
    let path = volume.join(random_path(random));
    let other = volume.join(random_path(random));
    let offset = (random.below(12) * BLOCK / 2 + random.below(2) * 77) as u64;
    let length = 1 + random.below(2 * BLOCK);
    let open = || {
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
    };

    match random.below(14) {
        0..=4 => open()?.write_all_at(&random.bytes(length), offset),
        5 => open()?.write_all_at(&vec![0; length], offset),
        6 | 7 => open()?.set_len(offset),
        8 => {
            let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(
                open()?,
                punch,
                offset,
                length as u64,
            )?)
        }
        9 => fs::create_dir(path),
        10 => fs::rename(path, other),
        11 => fs::hard_link(path, other),
        12 => fs::remove_file(path),
        _ => fs::remove_dir_all(path),
    }
}

fn random_path(random: &mut Random) -> PathBuf {
    let depth = 1 + random.below(3) / 2;
    (0..depth).map(|_| NAMES[random.below(3)]).collect()
}
