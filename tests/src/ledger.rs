//! A stack with `testbox ledger` or SQLite on two volumes, and the checks of what it has confirmed.

use crate::cluster::{WAIT_LIMIT, text};
use crate::hosts::{Host, Lab};
use crate::images::Image;
use common::WallTime;
use common::time::calendar::parse_rfc3339;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

const COMPOSE: &str = r#"
services:
  db:
    image: IMAGE
    command: [ledger, /rows, /log, /report, "STOP_MS"]
    deploy:
      restart_policy: {delay: 1s}
      update_config: {monitor: 1ms}
      placement: {constraints: ["CONSTRAINT"]}
    volumes:
      - rows:/rows
      - /var/lib/data/STACK-log:/log
      - {type: bind, source: REPORT, target: /report, bind: {x-volume-policy: none}}
volumes:
  rows: {x-standby: STANDBY}
"#;

/// SQLite in WAL mode reports like `testbox ledger`. When it stops, it deletes its log, which is
/// most of a small database.
const SQLITE: &str = r#"
statements() {
    echo "CREATE TABLE IF NOT EXISTS rows (padding); SELECT 'start ' || count(*) FROM rows;"
    until [ -e /stop ]; do
        echo "INSERT INTO rows VALUES (randomblob(100));"
        echo "SELECT printf('commit %d %d', count(*), (julianday() - 2440587.5) * 864e5) FROM rows;"
        sleep 0.1
    done
}
echo upload >/log/upload
sqlite3 /rows/db 'PRAGMA journal_mode = WAL'
trap 'touch /stop; wait' TERM
statements | sqlite3 -bail /rows/db >>/report &
wait"#;

#[derive(Debug, Clone, Copy)]
pub struct Settings<'a> {
    /// The value of `x-standby`.
    pub standby: &'a str,
    pub constraint: &'a str,
    /// How long the ledger goes on after SIGTERM.
    pub stop: Duration,
}

#[derive(Debug)]
pub struct Ledger<'a> {
    lab: &'a Lab,
    stack: String,
    image: &'static str,
    report: PathBuf,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Commit {
    pub count: u64,
    pub time: WallTime,
}

/// What one container has reported.
#[derive(Debug, Clone)]
pub struct Run {
    /// The count that it has found on the disk.
    pub found: u64,
    pub commits: Vec<Commit>,
}

impl<'a> Ledger<'a> {
    pub fn deploy(lab: &'a Lab, stack: &str, settings: Settings<'_>) -> Ledger<'a> {
        Ledger::deploy_image(lab, stack, "box:1", settings)
    }

    pub fn deploy_sqlite(lab: &'a Lab, stack: &str, settings: Settings<'_>) -> Ledger<'a> {
        let image = Image::new("sqlite:1")
            .installed("/bin/busybox")
            .installed("/usr/bin/sqlite3")
            .link("/bin/sh", "busybox")
            .entrypoint(&["/bin/sh", "-c", SQLITE]);
        lab.load_image(&image.archive());

        Ledger::deploy_image(lab, stack, "sqlite:1", settings)
    }

    fn deploy_image(
        lab: &'a Lab,
        stack: &str,
        image: &'static str,
        settings: Settings<'_>,
    ) -> Ledger<'a> {
        let report = lab.folder().join(format!("{stack}.ledger"));
        std::fs::write(&report, "").expect("the lab's folder is writable");

        let stack = stack.to_owned();
        let ledger = Ledger {
            lab,
            stack,
            image,
            report,
        };
        ledger.update(settings);
        ledger
    }

    pub fn update(&self, settings: Settings<'_>) {
        let compose = COMPOSE
            .replace("IMAGE", self.image)
            .replace("STOP_MS", &settings.stop.as_millis().to_string())
            .replace("CONSTRAINT", settings.constraint)
            .replace("STANDBY", settings.standby)
            .replace("STACK", &self.stack)
            .replace("REPORT", &self.report.display().to_string());

        let manager = self.lab.host(1);
        manager.write_file("/root/ledger.yml", compose.as_bytes());
        manager
            .skep(&[
                "stack",
                "deploy",
                "-q",
                "-c",
                "/root/ledger.yml",
                &self.stack,
            ])
            .ok();
        self.wait_for_commit();
    }

    pub fn service(&self) -> String {
        format!("{}_db", self.stack)
    }

    pub fn volume(&self) -> String {
        format!("{}_rows", self.stack)
    }

    /// The path of the named volume on a node.
    pub fn folder(&self) -> String {
        format!("/var/lib/docker/volumes/{}/_data", self.volume())
    }

    /// Panics if there has been a second writer, or if the two volumes have differed.
    pub fn runs(&self) -> Vec<Run> {
        let report = std::fs::read_to_string(&self.report).expect("the report exists");
        let number = |text: &str| text.parse::<u64>().expect("the ledger writes numbers");
        let mut runs: Vec<Run> = Vec::new();

        // The last line may be half written.
        for line in report.split_inclusive('\n').filter(|it| it.ends_with('\n')) {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["start", found] => runs.push(Run {
                    found: number(found),
                    commits: Vec::new(),
                }),
                ["commit", count, time] => {
                    let run = runs.last_mut().expect("a start comes first");
                    run.commits.push(Commit {
                        count: number(count),
                        time: WallTime(number(time)),
                    });
                }
                _ => panic!("{} reports: {line}", self.service()),
            }
        }
        runs
    }

    pub fn last_commit(&self) -> Commit {
        let runs = self.runs();
        let last = runs.iter().rev().find_map(|it| it.commits.last());
        last.copied().unwrap_or_default()
    }

    /// Returns the confirmed commits that a later start has not found, from the run with this index
    /// on.
    pub fn lost_commits(&self, first_run: usize) -> Vec<Commit> {
        let mut kept: Vec<Commit> = Vec::new();
        let mut lost = Vec::new();

        for (index, run) in self.runs().into_iter().enumerate() {
            let missing = kept.split_off(kept.partition_point(|it| it.count <= run.found));
            if index >= first_run {
                lost.extend(missing);
            }
            kept.extend(run.commits);
        }
        lost
    }

    pub fn wait_for_commit(&self) {
        let now = runtime::clock::wall();
        let what = format!("{} commits", self.service());
        self.lab
            .wait_for(&what, 2 * WAIT_LIMIT, || self.last_commit().time > now);
    }

    /// Returns the output of `volume inspect`, which is null while no manager answers.
    pub fn inspect(&self) -> Value {
        let output = self
            .lab
            .host(1)
            .skep(&["volume", "inspect", &self.volume()]);
        let all: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        all[0].clone()
    }

    pub fn primary(&self) -> Option<&'a Host> {
        let volume = self.inspect();
        let mut holders = volume["Holders"].as_array()?.iter();
        let primary = text(holders.find(|it| it["Primary"] == true)?, "Node");
        self.lab.hosts().find(|it| it.name() == primary)
    }

    /// Returns the first copy with this `State`.
    pub fn copy(&self, state: &str) -> Option<Value> {
        let volume = self.inspect();
        let mut copies = volume["Copies"].as_array()?.iter();
        copies.find(|it| it["State"] == state).cloned()
    }

    /// Returns the time until which skep states that the standby has all commits. It is rounded
    /// down.
    pub fn standby_complete_until(&self) -> Option<WallTime> {
        let standby = self.copy("standby")?;
        let seconds = parse_rfc3339(standby["CompleteUntil"].as_str()?)?;
        Some(WallTime(u64::try_from(seconds).ok()? * 1000))
    }

    /// Waits until the standby has all commits so far.
    pub fn wait_for_standby(&self) {
        let now = runtime::clock::wall();
        self.lab.wait_for("the standby is new", 3 * WAIT_LIMIT, || {
            self.standby_complete_until() > Some(now)
        });
    }
}
