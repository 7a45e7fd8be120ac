//! A container cannot make the sender read anything outside its volumes.

use crate::support::{FakePause, Group};
use copier::{Outcome, PauseError, SendError};
use rustix::fs::{CWD, Mode, RenameFlags, inotify};
use rustix::io::Errno;
use std::assert_matches;
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

#[test]
fn planted_symlinks_are_copied_as_symlinks() {
    let group = Group::new();
    let watch = plant_symlinks(&group);
    group.connect().sync(&group);
    assert_untouched(&watch);
}

/// The pauses fail, so that the sender keeps reading while the names change.
#[test]
fn symlinks_and_fifos_that_are_swapped_in_during_a_scan_are_not_opened() {
    let group = Group::new();
    let watch = plant_symlinks(&group);
    group.write("a/file", "harmless");
    group.write("a/other", "harmless");
    group.write("a/folder/secret", "harmless");
    rustix::fs::mkfifoat(CWD, group.path("a/fifo"), Mode::RWXU).unwrap();
    let mut link = group.connect();

    let is_done = AtomicBool::new(false);
    let swap = || {
        let pairs = [
            ["a/file", "a/to-file"],
            ["a/folder", "a/to-folder"],
            ["a/other", "a/fifo"],
        ];
        let paths = pairs.map(|pair| pair.map(|it| group.path(it)));
        for [one, two] in paths.iter().cycle().take(5_000_000) {
            if is_done.load(Ordering::Relaxed) {
                break;
            }
            rustix::fs::renameat_with(CWD, one, CWD, two, RenameFlags::EXCHANGE).unwrap();
        }
    };

    thread::scope(|scope| {
        scope.spawn(swap);
        for _ in 0..200 {
            let mut pause = FakePause(|_| Err(PauseError::Expired));
            let report = link.sender.sync(&mut pause, 0, |_| {}).unwrap();
            assert_eq!(report.outcome, Outcome::TooBusy);
        }
        is_done.store(true, Ordering::Relaxed);
    });

    link.sync(&group);
    assert_untouched(&watch);
}

#[test]
fn a_symlink_in_the_path_of_a_volume_is_refused() {
    let group = Group::new();
    let watch = plant_symlinks(&group);
    let mut link = group.connect();
    fs::remove_dir(group.path("b")).unwrap();
    symlink(group.outside("host"), group.path("b")).unwrap();

    assert_matches!(link.try_sync(), Err(SendError::SymlinkInPath(_)));
    assert_untouched(&watch);
}

#[test]
fn the_deepest_allowed_folder_arrives_and_a_deeper_one_is_refused() {
    let group = Group::new();
    let deepest = format!("a/{}", "d/".repeat(199));
    group.write(format!("{deepest}file"), "content");
    let mut link = group.connect();
    link.sync(&group);

    group.write(format!("{deepest}d/file"), "content");
    assert_matches!(link.try_sync(), Err(SendError::TooDeep(_)));
}

/// Returns a watch that reports each access to the targets of the symlinks.
fn plant_symlinks(group: &Group) -> OwnedFd {
    let host = group.outside("host");
    fs::create_dir(&host).unwrap();
    fs::write(host.join("secret"), "secret").unwrap();
    symlink(&host, group.path("a/to-folder")).unwrap();
    symlink(host.join("secret"), group.path("a/to-file")).unwrap();

    let flags = inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC;
    let watch = inotify::init(flags).unwrap();
    inotify::add_watch(&watch, host, inotify::WatchFlags::ALL_EVENTS).unwrap();
    watch
}

#[track_caller]
fn assert_untouched(watch: &OwnedFd) {
    assert_eq!(rustix::io::read(watch, &mut [0; 4096]), Err(Errno::AGAIN));
}
