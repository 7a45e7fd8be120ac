//! Runs the real planner on a copy of the cluster, with virtual time. Nothing is committed.

use super::ClusterCopy;
use super::budget::{Budget, Exhausted};
use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::planner::{CREATED_PER_PLAN_MAX, Planner};
use crate::state::change::{Atomicity, Batch, Change};
use crate::state::outcome::Event;
use crate::status::ClusterView;
use common::forecast::Caveat;
use common::service::Service;
use common::time::millis;
use common::{IdGen, TaskId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a trial follows a rolling update.
const UPDATE_TIME_MAX: Duration = Duration::from_secs(3_600);
/// A wait lasts at least this part of the time so far, or retries would use up the budget.
const WAIT_MIN_DIVISOR: u32 = 8;
/// Applying a change takes as long as reading so many objects.
const OBJECTS_PER_CHANGE: usize = 10;

/// A copy of the cluster with a planner of its own. The module `agents` adds the nodes' part.
pub(super) struct Trial<'a> {
    pub(super) before: &'a ClusterCopy,
    pub(super) cluster: ClusterCopy,
    pub(super) planner: Planner,
    pub(super) waiting: BTreeMap<TaskId, PendingReason>,
    /// The tasks that have changed since the agents have last acted.
    pub(super) changed_tasks: BTreeSet<TaskId>,
    /// The tasks that have started in the trial, each with what that has assumed.
    pub(super) started: BTreeMap<TaskId, Vec<Caveat>>,
    ids: IdGen,
}

impl<'a> Trial<'a> {
    /// Begins a trial with these changes.
    pub(super) fn after(before: &'a ClusterCopy, changes: Vec<Change>) -> Trial<'a> {
        let mut trial = Trial {
            before,
            cluster: before.clone(),
            planner: Planner::new(CREATED_PER_PLAN_MAX),
            waiting: BTreeMap::new(),
            changed_tasks: BTreeSet::new(),
            started: BTreeMap::new(),
            // A trial can follow another one, whose IDs it must not repeat.
            ids: IdGen::from_seed(!before.state.version().0),
        };
        trial.apply(changes);
        trial
    }

    /// Runs until the planner is idle, and the updates of the changed services have ended.
    pub(super) fn settle(&mut self, budget: &mut Budget) -> Result<(), Exhausted> {
        let version_before = self.before.state.version();
        let is_updating = |service: &Service| {
            let update = service.update.as_ref();
            service.version > version_before && update.is_some_and(|it| it.state.is_under_way())
        };

        self.run(budget, UPDATE_TIME_MAX, |trial| {
            !trial.cluster.state.services().any(|it| is_updating(it))
        })
    }

    /// Lets the planner and the agents take turns. When both are idle, the time advances, unless
    /// the trial is done or would pass its time limit.
    pub(super) fn run(
        &mut self,
        budget: &mut Budget,
        limit: Duration,
        is_done: impl Fn(&Trial<'_>) -> bool,
    ) -> Result<(), Exhausted> {
        loop {
            let cluster = &mut self.cluster;
            budget.spend(self.planner.estimate_work(&cluster.state, cluster.now.at))?;

            let draft = Draft::new(
                &cluster.state,
                &cluster.reported,
                cluster.now,
                &mut self.ids,
            );
            let plan = self.planner.plan(draft);
            plan.update_waiting(&mut self.waiting, &cluster.state);
            cluster.reported.inspect(plan.inspected, cluster.now.at);

            budget.spend(plan.changes.len() * OBJECTS_PER_CHANGE)?;
            let has_changed = self.apply(plan.changes);
            let has_reports = self.run_agents();
            if has_changed || has_reports || plan.unfinished {
                continue;
            }

            let start = self.before.now.at;
            let now = self.cluster.now.at;
            match plan.wake_at {
                Some(at) if at.max(now) <= start + limit && !is_done(self) => {
                    let wait_min = now.since(start) / WAIT_MIN_DIVISOR;
                    self.advance(at.since(now).max(wait_min));
                }
                Some(_) | None => return Ok(()),
            }

            // The standbys have synced meanwhile.
            self.run_agents();
        }
    }

    /// Returns whether the state has accepted a change.
    pub(super) fn apply(&mut self, changes: Vec<Change>) -> bool {
        let state = &mut self.cluster.state;
        let batch = Batch::new(self.cluster.now, Atomicity::BestEffort, changes);
        let applied = state.apply(Version(state.version().0 + 1), &batch);

        for event in &applied.events {
            self.planner.on_event(state, *event);
            if let Event::TaskChanged { task, .. } = event {
                self.changed_tasks.insert(*task);
            }
        }

        // As in the leader, the times of their creation must order the tasks of a slot.
        self.cluster.now.at = state.clock().at;
        self.advance(Duration::from_millis(1));
        !applied.events.is_empty()
    }

    fn advance(&mut self, time: Duration) {
        let now = &mut self.cluster.now;
        now.at = now.at + time;
        now.wall.0 = now.wall.0.saturating_add(millis(time));
    }
}

impl ClusterCopy {
    pub(super) fn view(&self) -> ClusterView<'_> {
        static NO_REASONS: BTreeMap<TaskId, PendingReason> = BTreeMap::new();

        ClusterView {
            state: &self.state,
            reported: &self.reported,
            waiting: &NO_REASONS,
            now: self.now,
        }
    }
}
