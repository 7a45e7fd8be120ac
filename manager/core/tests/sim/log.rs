//! The simulated Raft log, applied by two managers. The second one gets decoded copies of all
//! entries and is sometimes restored from a snapshot.

use crate::checks;
use crate::world::{SimEvent, World};
use common::Version;
use manager_core::state::State;
use manager_core::state::change::{Batch, Change};
use manager_core::state::outcome::Applied;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Log {
    state: State,
    follower: State,
    /// Until then proposals fail, as with a full disk.
    fails_until: u64,
    last_commit: u64,
}

impl Log {
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn follower(&self) -> &State {
        &self.follower
    }

    pub(crate) fn last_commit(&self) -> u64 {
        self.last_commit
    }

    pub(crate) fn fails(&self, now: u64) -> bool {
        now < self.fails_until
    }

    pub(crate) fn fail_until(&mut self, until: u64) {
        self.fails_until = until;
    }

    /// Continues with a recovered state. No manager may run.
    pub(crate) fn replace(&mut self, state: State) {
        self.follower = State::from(state.tables().clone());
        self.state = state;
    }

    fn append(&mut self, batch: &Batch, now: u64) -> (Version, Applied) {
        let version = Version(self.state.version().0 + 1);
        let applied = self.state.apply(version, batch);
        self.follower.apply(version, &over_the_wire(batch));
        self.last_commit = now;
        (version, applied)
    }

    /// As for a manager that was offline for a long time.
    fn restore_follower(&mut self) {
        self.follower = State::from(self.follower.tables().clone());
    }
}

impl World {
    /// Returns the version, and whether the state accepted all changes.
    pub(crate) fn commit(&mut self, batch: &Batch) -> (Version, bool) {
        let before = self.log.state.clone();
        let (version, applied) = self.log.append(batch, self.now);
        let is_whole = applied.refused.is_empty();
        if self.one_in(16) {
            self.log.restore_follower();
        }
        for change in &batch.changes {
            self.trace_line(|| format!("commit {version}: {change:?}"));
        }
        self.violations.extend(checks::commit::violations(
            &before,
            &self.log,
            &self.machines,
        ));
        self.violations
            .extend(checks::commit::unsupported_changes(self, batch));
        let violations = checks::schedules::after_commit(self, &before, batch);
        self.violations.extend(violations);
        if let Some(leading) = &mut self.leader {
            leading.expect_events();
            let term = leading.term;
            let delay = self.rng.below(6);
            self.after(
                delay,
                SimEvent::Published {
                    term,
                    events: applied.events,
                },
            );
        }
        (version, is_whole)
    }
}

/// A copy that shares no memory with the original, as if it had been encoded and decoded.
fn over_the_wire(batch: &Batch) -> Batch {
    let mut batch = batch.clone();
    for change in &mut batch.changes {
        if let Change::CreateService { spec, .. } | Change::SetServiceSpec { spec, .. } = change {
            spec.task = Arc::new((*spec.task).clone());
        }
    }
    batch
}
