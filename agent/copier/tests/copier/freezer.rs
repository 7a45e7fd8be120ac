//! The freezers of the kernel, in each version of cgroups that the machine has.

use crate::support::cgroup::{self, Cgroup};
use crate::support::workload::{self, Workload};
use crate::support::{Group, WAIT_LIMIT, wait_until};
use copier::{CgroupFreezer, Pause, PauseError, Replica};
use std::assert_matches;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// A cgroup with a process in it.
struct Container {
    cgroup: Cgroup,
    process: Child,
    record: PathBuf,
    group: Group,
}

#[test]
#[ignore = "needs root for cgroups: run deploy/test"]
fn each_way_to_end_a_pause_thaws() {
    type Case = (&'static str, fn(CgroupFreezer, &Container));
    let cases: [Case; 4] = [
        ("thaw", |mut freezer, _| freezer.thaw().unwrap()),
        ("drop", |freezer, _| drop(freezer)),
        ("a crash, and the watchdog", |freezer, container| {
            std::mem::forget(freezer);
            copier::thaw_after_crash(&container.record).unwrap();
        }),
        ("a crash, and the next pause", |freezer, container| {
            std::mem::forget(freezer);
            container.freeze().thaw().unwrap();
        }),
    ];

    for container in Container::in_each_hierarchy() {
        for (case, end) in cases {
            let freezer = container.freeze();
            assert!(container.is_frozen(), "{case}");
            end(freezer, &container);
            assert!(
                !container.is_frozen() && !container.record.exists(),
                "{case}"
            );
        }
    }
}

#[test]
#[ignore = "needs root for cgroups: run deploy/test"]
fn a_blocked_sender_is_thawed_at_the_deadline_and_gets_an_error() {
    for container in Container::in_each_hierarchy() {
        let mut freezer = container.freezer();

        // On a busy machine, the freezing itself can take longer than a short limit.
        let mut limit = Duration::from_millis(50);
        while freezer.freeze(Instant::now() + limit).is_err() {
            freezer.thaw().unwrap();
            limit *= 2;
            assert!(limit < WAIT_LIMIT);
        }

        wait_until(|| !container.is_frozen());
        assert_matches!(freezer.thaw(), Err(PauseError::Expired));
    }
}

#[test]
#[ignore = "needs root for cgroups: run deploy/test"]
fn a_container_that_a_user_has_paused_stays_paused() {
    for container in Container::in_each_hierarchy() {
        let paths = [container.cgroup.path.clone()];
        let mut user = CgroupFreezer::new(paths, container.group.outside("user"));
        user.freeze(Instant::now() + WAIT_LIMIT).unwrap();

        container.freeze().thaw().unwrap();
        assert!(container.is_frozen());
    }
}

#[test]
#[ignore = "needs root for cgroups: run deploy/test"]
fn a_missing_container_fails_the_point_and_leaves_the_others_running() {
    for container in Container::in_each_hierarchy() {
        let paths = [
            container.cgroup.path.clone(),
            container.cgroup.path.join("gone"),
        ];
        let mut freezer = CgroupFreezer::new(paths, container.record.clone());

        let result = container
            .group
            .connect()
            .sender
            .sync(&mut freezer, 0, |_| {});
        assert_matches!(
            result,
            Err(copier::SendError::Pause(PauseError::Cgroup { .. }))
        );
        assert!(!container.is_frozen());
    }
}

#[test]
#[ignore = "needs SQLite, and root for cgroups: run deploy/test"]
fn sqlite_under_load_has_right_sums_and_all_acknowledged_commits() {
    for hierarchy in cgroup::hierarchies().unwrap() {
        let mut group = Group::new();
        group.options.volumes.truncate(1);
        let cgroup = Cgroup::new(&hierarchy, &group.options.scratch_folder).unwrap();
        let mut sqlite = Workload::start("sqlite", 1, &group.path("a"), cgroup).unwrap();

        for number in 0..5 {
            let mut link = group.connect();
            for _ in 0..3 {
                sqlite.wait_for_commit().unwrap();
                let report = link.sender.sync(&mut sqlite, 0, |_| {}).unwrap();
                link.committed(&report);
            }
            link.close().unwrap();

            let replica = Replica::open(&group.replica).unwrap();
            let volume = replica.checkout().unwrap().join("a");
            let copy = group.outside(&format!("copy-{number}"));
            workload::run(Command::new("cp").arg("--archive").args([&volume, &copy])).unwrap();
            sqlite.check(&copy, sqlite.acknowledged_in_pause).unwrap();
        }
    }
}

impl Container {
    fn in_each_hierarchy() -> impl Iterator<Item = Self> {
        cgroup::hierarchies().unwrap().into_iter().map(|hierarchy| {
            let group = Group::new();
            let cgroup = Cgroup::new(&hierarchy, &group.options.scratch_folder).unwrap();
            let container = Self {
                process: cgroup.command("sleep").arg("600").spawn().unwrap(),
                record: group.outside("frozen"),
                cgroup,
                group,
            };

            wait_until(|| !container.read("cgroup.procs").is_empty());
            container
        })
    }

    fn freezer(&self) -> CgroupFreezer {
        CgroupFreezer::new([self.cgroup.path.clone()], self.record.clone())
    }

    fn freeze(&self) -> CgroupFreezer {
        let mut freezer = self.freezer();
        freezer.freeze(Instant::now() + WAIT_LIMIT).unwrap();
        freezer
    }

    fn is_frozen(&self) -> bool {
        self.read("freezer.state") == "FROZEN\n" || self.read("cgroup.freeze") == "1\n"
    }

    /// Each version has only some of the files.
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.cgroup.path.join(name)).unwrap_or_default()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The cgroup reports a process that remains.
        if self.cgroup.kill_processes().is_ok() {
            drop(self.process.wait());
        }
    }
}
