//! Two ledgers with standbys: commands move one of them, and the other one fails over by itself.

use crate::checks::eventually;
use crate::data::run;
use crate::{HOSTS, MANAGERS, below};
use anyhow::{Context as _, ensure};
use common::{IdGen, WallTime};
use std::time::Duration;
use tests::hosts::Lab;
use tests::ledger::{Ledger, Settings};

#[derive(Debug)]
pub(crate) struct Ledgers<'a> {
    lab: &'a Lab,
    moving: Ledger<'a>,
    failing_over: Ledger<'a>,
    /// The standby had all commits until this time when the round began.
    protected_until: WallTime,
    /// The number of runs of the ledger that fails over, when the round began.
    checked_runs: usize,
    last_primary: Option<usize>,
}

impl<'a> Ledgers<'a> {
    pub(crate) fn deploy(lab: &'a Lab) -> Ledgers<'a> {
        // The last host is often drained, which would stop the tasks with a primary there.
        let constraint = format!("node.hostname != rasp{HOSTS}");
        let settings = |standby| Settings {
            standby,
            constraint: &constraint,
            stop: Duration::from_secs(1),
        };
        let automatic = "{every: 2s, failover: auto, failover_after: 2s}";

        Ledgers {
            lab,
            moving: Ledger::deploy(lab, "moving", settings("{every: 2s}")),
            failing_over: Ledger::deploy(lab, "failover", settings(automatic)),
            protected_until: WallTime::default(),
            checked_runs: 0,
            last_primary: None,
        }
    }

    /// The primary of the ledger that fails over.
    pub(crate) fn host_at_risk(&self) -> Option<usize> {
        self.failing_over.primary().map(|it| it.index())
    }

    /// Starts a move, during which the faults begin. skep may refuse it.
    pub(crate) fn start_move(&self, random: &mut IdGen) {
        let manager = self.lab.host(1 + below(random, MANAGERS));
        let target = self.lab.host(1 + below(random, HOSTS - 1));

        let volume = self.moving.volume();
        run(
            manager,
            &format!("skep volume mv -d {volume} {}", target.name()),
        );
    }

    pub(crate) fn wait_converged(&mut self) {
        let since = runtime::clock::wall();
        for ledger in [&self.moving, &self.failing_over] {
            eventually(|| {
                let is_running = ledger.last_commit().time > since;
                let why = || self.lab.host(1).skep(&["why"]).stdout;
                ensure!(is_running, "{} is down:\n{}", ledger.service(), why());
                ensure!(ledger.copy("moving").is_none(), "{}", ledger.inspect());
                Ok(())
            });
        }

        let lost = self.moving.lost_commits(0);
        assert!(lost.is_empty(), "a move has lost {lost:?}");

        let lost = self.failing_over.lost_commits(self.checked_runs);
        if let Some(first) = lost.first() {
            let stated = self.protected_until;
            assert!(first.time >= stated, "{first:?} is older than {stated:?}");
        }

        let primary = self.host_at_risk();
        if std::mem::replace(&mut self.last_primary, primary).is_some_and(|it| Some(it) != primary)
        {
            eprintln!(
                "  a volume has failed over, and lost {} commits",
                lost.len()
            );
        }

        self.checked_runs = self.failing_over.runs().len();
        self.protected_until = eventually(|| {
            let stated = self.failing_over.standby_complete_until();
            let volume = || self.failing_over.inspect().to_string();

            // A standby whose clock has jumped states a wrong time until its next sync.
            let now = runtime::clock::wall();
            stated
                .filter(|it| (since..=now).contains(it))
                .with_context(volume)
        });
    }
}
