//! A stack with a migration, which is deployed just before the faults of each round.
//!
//! No client waits for the deployment, so the cluster must finish it. The containers write what
//! they do to a journal that all hosts share.

use crate::checks::eventually;
use crate::data::run;
use crate::faults::{Fault, Kind};
use crate::{HOSTS, MANAGERS};
use anyhow::ensure;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tests::cluster::{running, tasks, text};
use tests::hosts::Lab;

const FILE: &str = "/root/shop.yml";
const SERVICE: &str = "shop_web";
const JOB: &str = "shop_web-before-update";

/// The last host is often drained, which is not a fault, but would end a migration there.
const COMPOSE: &str = r#"
services:
  web:
    image: box:1
    entrypoint: [/busybox, sh, /shop.sh]
    x-before-update: migrate
    environment: {VERSION: "${VERSION}"}
    stop_grace_period: 1s
    volumes:
      - {type: bind, source: JOURNAL, target: /journal, bind: {x-volume-policy: none}}
    deploy:
      restart_policy: {delay: 1s}
      update_config: {monitor: 1s, failure_action: continue}
      placement: {constraints: [node.hostname!=LAST_HOST]}
"#;

/// The migration is long enough to be running when the faults begin.
pub(crate) const SCRIPT: &str = r#"
if [ "$1" = migrate ]; then
  echo "begin $VERSION" >>/journal
  /busybox sleep 4
  echo "end $VERSION" >>/journal
else
  echo "serve $VERSION" >>/journal
  exec /busybox sleep 1000000
fi
"#;

#[derive(Debug)]
pub(crate) struct Migrations {
    journal: PathBuf,
    /// The version of the latest deployment.
    version: usize,
}

impl Migrations {
    pub(crate) fn prepare(lab: &Lab) -> Migrations {
        let journal = lab.folder().join("shop.journal");
        std::fs::write(&journal, "").expect("the lab's folder is writable");

        let compose = COMPOSE
            .replace("JOURNAL", &journal.display().to_string())
            .replace("LAST_HOST", lab.host(HOSTS).name());
        for manager in lab.hosts().take(MANAGERS) {
            manager.write_file(FILE, compose.as_bytes());
        }

        Migrations {
            journal,
            version: 0,
        }
    }

    /// Returns as soon as the cluster has accepted the next version.
    pub(crate) fn deploy(&mut self, lab: &Lab) {
        self.version += 1;
        let version = self.version;
        let manager = lab.host(1 + version % MANAGERS);
        let line = format!("env VERSION={version} skep stack deploy -d -q -c {FILE} shop");

        eventually(|| {
            ensure!(run(manager, &line), "the shop cannot be deployed");
            Ok(())
        });
    }

    /// The latest version must run, unless a fault has hit the node of its migration.
    pub(crate) fn wait_finished(&self, lab: &Lab, faults: &[Fault]) {
        let manager = lab.host(1);
        let has_fault = |node: &str| match lab.hosts().find(|host| host.name() == node) {
            Some(host) => faults.iter().any(|it| it.host == host.index()),
            // A node that was removed is not listed by its name.
            None => faults.iter().any(|it| it.kind == Kind::NodeRemoval),
        };

        eventually(|| {
            let journal = self.checked_journal();
            let is_rolled_out = journal.contains(&format!("serve {}\n", self.version));
            if is_rolled_out && running(manager, SERVICE).len() == 1 {
                return Ok(());
            }

            let status = manager.skep(&["status"]).stdout;
            let has_failed = status.contains("migration of stack shop has failed");
            ensure!(has_failed, "the shop is not deployed:\n{status}");

            let attempts = tasks(manager, JOB);
            ensure!(
                attempts.iter().any(|task| has_fault(text(task, "Node"))),
                "a migration has failed on a node without a fault:\n{status}"
            );
            eprintln!("  a fault has ended migration {}", self.version);
            Ok(())
        });
    }

    /// Reads the journal. What it has recorded cannot be undone, so a violation fails at once.
    fn checked_journal(&self) -> String {
        let journal = std::fs::read_to_string(&self.journal).expect("the journal exists");
        let mut begun = BTreeSet::new();
        let mut ended = BTreeSet::new();
        let mut latest = None;

        for line in journal.lines() {
            match line.split_once(' ') {
                Some(("begin", version)) => {
                    assert!(begun.insert(version), "a migration ran twice:\n{journal}");
                    latest = Some(version);
                }
                Some(("end", version)) => {
                    assert_eq!(latest, Some(version), "migrations overlap:\n{journal}");
                    ended.insert(version);
                }
                Some(("serve", version)) => assert!(
                    ended.contains(version),
                    "a version has started before the end of its migration:\n{journal}"
                ),
                _ => panic!("the journal has an unknown line: {line}"),
            }
        }
        journal
    }
}
