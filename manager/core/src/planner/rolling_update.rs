//! Rolling updates: replaces a service's tasks slot by slot until all of them match the current
//! spec.
//!
//! The next step follows from the tasks alone; only the update's state is stored. A slot's
//! replacement task is prepared while the previous task still runs. When it is the slot's turn, the
//! previous task is stopped and then the replacement started, or the other way round, depending on
//! the update order.

mod outcome;

pub(crate) use outcome::{fail_updates_without_image, is_image_unavailable};

use crate::planner::draft::Draft;
use crate::planner::orchestrator::slot::{self, LiveTask, SlotView};
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::planner::restart::Restart;
use crate::planner::update_policy::{order, policy};
use crate::planner::{at_most_one, previous_writer};
use crate::state::primaries;
use crate::state::restore_points::has_other_image;
use common::service::Service;
use common::service::update::UpdateOrder;
use common::task::{DesiredState, Failure, Slot, Task, TaskState};
use common::{TaskId, Timestamp, Version};
use outcome::RolloutDecision;
use std::collections::BTreeMap;

/// The update stage of one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The slot's task matches the current spec.
    UpToDate,
    /// The new task runs. The next slot has to wait until this time (`delay` of the update policy).
    Delay(Timestamp),
    /// The new task is about to run, and the previous one has stopped or is stopping.
    Switching,
    /// The new task failed.
    Failed,
    Preparing,
    /// The new task must run on one particular node, and that node cannot take it.
    Waiting,
    /// The new task is ready to replace the previous one.
    Prepared(TaskId),
    /// The running task does not match the current spec.
    Outdated,
    /// The task does not match the current spec, and it is not running yet.
    NotRunning(TaskId),
    /// The slot has no live task, and the last one did not match the current spec.
    Empty,
}

/// While an update is paused, new slots get the version from before the update, if that still runs.
pub(crate) fn new_slot_template(draft: &Draft<'_>, service: &Service) -> Version {
    if let Some(update) = &service.update
        && update.state.is_paused()
        && let Some(base) = service
            .history
            .iter()
            .find(|it| Some(it.number) == update.base)
        && draft
            .tasks_of(service.id)
            .any(|it| it.template == base.template && it.is_live())
    {
        return base.template;
    }
    service.template
}

/// A slot with its tasks before this plan, and its stage.
struct SlotStage<'a> {
    slot: Slot,
    view: &'a SlotView,
    stage: Stage,
}

/// Reconciles the slots of a service: stops duplicate tasks, replaces ended ones and continues the
/// update. `missing` slots were just created by this plan.
pub(crate) fn reconcile_slots(
    draft: &mut Draft<'_>,
    service: &Service,
    slots: &BTreeMap<Slot, SlotView>,
    missing: usize,
    budget: usize,
) -> ReconcileOutcome {
    let decision = outcome::on_failures(draft, service, slots, missing);

    let mut reconciler = SlotReconciler {
        draft,
        service,
        decision,
        budget,
        outcome: ReconcileOutcome::Done,
    };

    let stages: Vec<SlotStage<'_>> = slots
        .iter()
        .map(|(slot, view)| SlotStage {
            slot: *slot,
            view,
            stage: reconciler.reconcile_slot(*slot, view),
        })
        .collect();

    match decision {
        RolloutDecision::Continue => {
            reconciler.update_slots(&stages, missing);
            let check_at = outcome::on_progress(reconciler.draft, service, &stages, missing);
            reconciler.outcome.requeue_at(check_at)
        }
        // An update that fails or is paused in this plan cannot complete in it.
        RolloutDecision::Hold => {
            reconciler.fill_empty_slots(&stages, 0);
            reconciler.outcome
        }
    }
}

struct SlotReconciler<'a, 'b> {
    draft: &'a mut Draft<'b>,
    service: &'a Service,
    decision: RolloutDecision,
    /// How many more tasks this plan may create.
    budget: usize,
    outcome: ReconcileOutcome,
}

impl SlotReconciler<'_, '_> {
    /// Does what is needed in the slot whether or not an update is in progress. Returns the slot's
    /// stage.
    fn reconcile_slot(&mut self, slot: Slot, view: &SlotView) -> Stage {
        let is_prepared = |it: &LiveTask| it.desired == DesiredState::Ready;
        let new = self.keep_one(view, |it| it.is_current);
        let old = self.keep_one(view, |it| !it.is_current && !is_prepared(it));

        // A prepared task that no longer matches the spec never ran, so it can be removed.
        for task in &view.live {
            if !task.is_current && is_prepared(task) {
                self.draft.raise_desired(task.id, DesiredState::Remove);
            }
        }

        match (new, old) {
            (Some(new), old) if new.desired == DesiredState::Running => {
                self.stage_of_started(view, new, old)
            }
            (Some(new), None) => {
                // The previous task has stopped or is stopping.
                if !view.is_stopping {
                    self.start(new.id);
                }
                Stage::Switching
            }
            (Some(new), Some(_)) => self.stage_of_prepared(new),
            (None, Some(_)) if view.failed.is_some() => Stage::Failed,
            // The old task is not running, so it can be replaced without preparing a new one first.
            (None, Some(old)) if old.state < TaskState::Running => Stage::NotRunning(old.id),
            (None, Some(_)) => Stage::Outdated,
            (None, None) if !view.last_is_current && self.waits_for_previous_task(view) => {
                Stage::Switching
            }
            (None, None) if !view.last_is_current => Stage::Empty,
            (None, None) => {
                self.restart(slot, view);
                match (view.failed, view.restart) {
                    (_, Restart::Never) => Stage::UpToDate,
                    (Some(_), Restart::Now | Restart::At(_)) => Stage::Failed,
                    (None, Restart::Now | Restart::At(_)) => Stage::Switching,
                }
            }
        }
    }

    /// Starts a prepared task, unless it has to wait until the previous task has certainly stopped.
    fn start(&mut self, replacement: TaskId) {
        let delay = self.draft.task(replacement).and_then(|task| {
            at_most_one::start_delay(self.draft, self.service, task)
                .or_else(|| previous_writer::start_delay(self.draft, self.service, task))
        });

        match delay {
            None => self.draft.raise_desired(replacement, DesiredState::Running),
            Some(why) => {
                self.outcome = self.outcome.requeue_at(why.retry_at());
                self.draft.set_waiting(replacement, why);
            }
        }
    }

    fn waits_for_previous_task(&self, view: &SlotView) -> bool {
        self.decision == RolloutDecision::Continue
            && view.is_stopping
            && order(self.draft, self.service) == UpdateOrder::StopFirst
    }

    /// Keeps one of the matching tasks and stops the others.
    fn keep_one<'t>(
        &mut self,
        view: &'t SlotView,
        matches: impl Fn(&LiveTask) -> bool,
    ) -> Option<&'t LiveTask> {
        let alike = view.live.iter().filter(|it| matches(it));
        let task_to_keep = slot::task_to_keep(alike.clone())?;
        for duplicate in alike.filter(|it| it.id != task_to_keep.id) {
            self.draft
                .raise_desired(duplicate.id, DesiredState::Shutdown);
        }
        Some(task_to_keep)
    }

    /// Returns the stage of a slot whose new task should run. The old task stops once it does.
    fn stage_of_started(
        &mut self,
        view: &SlotView,
        new: &LiveTask,
        old: Option<&LiveTask>,
    ) -> Stage {
        if new.node.is_none() && self.service.spec.mode.is_per_node() {
            return Stage::Waiting;
        }
        if new.state != TaskState::Running {
            return if view.failed.is_some() {
                Stage::Failed
            } else {
                Stage::Switching
            };
        }

        // Beside the old task, an unhealthy one is of no use.
        if new.is_unhealthy && old.is_some() {
            self.draft.raise_desired(new.id, DesiredState::Shutdown);
            return Stage::Failed;
        }
        if let Some(old) = old {
            self.draft.raise_desired(old.id, DesiredState::Shutdown);
        }

        // The delay applies only to the tasks that the update has created.
        if let Some(update) = &self.service.update
            && new.created >= update.started.at
            && let Some(ran) = new.ran
        {
            let until = ran + policy(self.service).delay;
            if until > self.draft.now.at {
                return Stage::Delay(until);
            }
        }
        Stage::UpToDate
    }

    fn stage_of_prepared(&mut self, new: &LiveTask) -> Stage {
        if self.decision != RolloutDecision::Continue {
            self.draft.raise_desired(new.id, DesiredState::Remove);
            return Stage::Outdated;
        }

        if new.node.is_none() && self.service.spec.mode.is_per_node() {
            Stage::Waiting
        } else if new.state >= TaskState::Ready {
            Stage::Prepared(new.id)
        } else {
            Stage::Preparing
        }
    }

    /// Applies the restart policy. The new task gets the template of the last one, unless that has
    /// failed in an update that is paused now, and the previous version can still use the data.
    fn restart(&mut self, slot: Slot, view: &SlotView) {
        let update = self.service.update.as_ref();
        let is_paused = update.is_some_and(|it| it.state.is_paused());
        let template = if is_paused && view.last_is_current && view.failed.is_some() {
            let previous = view
                .previous_template
                .unwrap_or_else(|| new_slot_template(self.draft, self.service));

            if self.may_have_migrated_data(slot, previous) {
                view.last_template
            } else {
                previous
            }
        } else {
            view.last_template
        };

        match view.restart {
            Restart::Never => {}
            Restart::At(at) => self.outcome = self.outcome.requeue_at(Some(at)),
            Restart::Now => self.create(slot, template, DesiredState::Running),
        }
    }

    /// Whether a new image may have changed the slot's data, so that the `previous` one would
    /// misread it. Only a user can tell, and a rollback of the data loses each write meanwhile.
    fn may_have_migrated_data(&self, slot: Slot, previous: Version) -> bool {
        let state = self.draft.state;
        let service = self.service;
        if !has_other_image(service.task_spec(previous), &service.spec.task) {
            return false;
        }

        let has_started = |task: &Task| {
            let failure = &task.status.failure;
            task.ran.is_some()
                || matches!(
                    failure,
                    Some(Failure::Exited { .. } | Failure::Unhealthy { .. })
                )
        };
        let mut tasks = self.draft.tasks_of(service.id);
        if !tasks.any(|it| it.template == service.template && has_started(it)) {
            return false;
        }

        let volumes = primaries::volumes(state, service, &service.spec.task, slot);
        let has_own_data = volumes
            .iter()
            .any(|it| it.tie.sets_primary() && it.is_written_data());

        // An application also migrates the database of another service.
        has_own_data || state.point_before_upgrade_of(service).is_some()
    }

    fn create(&mut self, slot: Slot, template: Version, desired: DesiredState) {
        if self.budget == 0 {
            self.outcome = ReconcileOutcome::PlanFull;
            return;
        }
        self.budget -= 1;
        self.draft
            .create_task_of(self.service, slot, template, desired);
    }

    /// Updates up to `parallelism` slots at the same time, and prepares tasks for as many other
    /// slots. The `missing` slots, which this plan has just created, count as being updated.
    fn update_slots(&mut self, stages: &[SlotStage<'_>], missing: usize) {
        let limit = match policy(self.service).parallelism {
            0 => usize::MAX,
            limit => limit as usize,
        };

        let mut updating = missing;
        for slot in stages {
            if let Stage::Delay(at) = slot.stage {
                self.outcome = self.outcome.requeue_at(Some(at));
            }
            if matches!(slot.stage, Stage::Delay(_) | Stage::Switching) {
                updating += 1;
            }
        }

        // Slots without a running task go first, because their update interrupts nothing.
        updating += self.fill_empty_slots(stages, limit.saturating_sub(updating));
        for slot in stages {
            if let Stage::NotRunning(old) = slot.stage
                && updating < limit
            {
                updating += 1;
                self.draft.raise_desired(old, DesiredState::Shutdown);
            }
        }

        let mut prepared = 0;
        for slot in stages {
            if let Stage::Prepared(replacement) = slot.stage
                && updating < limit
            {
                updating += 1;
                self.switch(slot.view, replacement);
            } else if matches!(slot.stage, Stage::Prepared(_) | Stage::Preparing) {
                prepared += 1;
            }
        }

        let slots = self.slots_to_prepare(stages);
        for slot in slots.into_iter().take(limit.saturating_sub(prepared)) {
            self.create(slot, self.service.template, DesiredState::Ready);
        }
    }

    /// Fills empty slots. Up to `turns` of them get a task with the new spec, the others one with
    /// their previous template. Returns how many got the new spec.
    fn fill_empty_slots(&mut self, stages: &[SlotStage<'_>], turns: usize) -> usize {
        let mut updated = 0;
        for empty in stages.iter().filter(|it| it.stage == Stage::Empty) {
            if updated < turns {
                updated += 1;
                self.create(empty.slot, self.service.template, DesiredState::Running);
            } else {
                self.restart(empty.slot, empty.view);
            }
        }
        updated
    }

    fn switch(&mut self, view: &SlotView, replacement: TaskId) {
        match order(self.draft, self.service) {
            UpdateOrder::StopFirst => {
                for old in view.live.iter().filter(|it| !it.is_current) {
                    self.draft.raise_desired(old.id, DesiredState::Shutdown);
                }
            }
            UpdateOrder::StartFirst => self.start(replacement),
        }
    }

    /// Returns the slots that need a prepared task. Those whose new task has failed come last,
    /// after the restart delay.
    fn slots_to_prepare(&mut self, stages: &[SlotStage<'_>]) -> Vec<Slot> {
        let mut running = Vec::new();
        let mut failed_before = Vec::new();

        for SlotStage { slot, view, stage } in stages {
            let has_only_outdated = || view.live.iter().all(|it| !it.is_current);
            match (stage, view.failed) {
                (Stage::Outdated, _) => running.push(*slot),
                (Stage::Failed, Some(failed)) if !view.live.is_empty() && has_only_outdated() => {
                    // The old task still runs, so there is no hurry.
                    let delay = self.service.spec.task.restart.delay;
                    let at = failed.at + delay.unwrap_or(super::restart::DELAY_MAX);
                    if at <= self.draft.now.at {
                        failed_before.push(*slot);
                    } else {
                        self.outcome = self.outcome.requeue_at(Some(at));
                    }
                }
                (_, _) => {}
            }
        }

        running.append(&mut failed_before);
        running
    }
}
