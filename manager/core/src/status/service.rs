//! Whether a service has converged, and if not, why.

use super::ClusterView;
use super::task::{observed, task as task_view};
use crate::planner::draft::Draft;
use crate::planner::orchestrator::slot::{self, SlotView};
use crate::planner::restart::Restart;
use crate::planner::task_counts::{completed_slots, desired_tasks};
use crate::requests::stacks;
use crate::state::State;
use common::IdGen;
use common::service::update::UpdateState;
use common::service::{RestartCondition, Service};
use common::status::{Progress, ServiceStatus, TaskView};
use common::task::{DesiredState, Failure, Slot, Task, TaskState};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a task must run before it counts as converged: a broken one exits at once.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// With more slots than this, only the one that the service waits for is shown.
const SLOTS_MAX: usize = 20;

/// What the service has to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// The service must reach its current spec.
    Spec,
    /// The service must reach its number of replicas. A failed update does not count.
    Replicas,
    /// The service must reach the spec that it had right after a user's command, which may have
    /// started an update. Earlier failures do not count, and a later command makes this goal
    /// impossible to reach.
    Revision { number: u32, is_under_way: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SlotState {
    /// The task runs, or it has completed and the restart policy does not replace it.
    Converged,
    /// The task has run for less than [`STABLE_AFTER`].
    JustStarted,
    Progressing,
    /// The task has ended or is unhealthy, and is not replaced.
    Failed,
}

/// The tasks that determine the status of a service.
struct Slots<'a> {
    /// The newest task of each slot that should run, preferably one that has not ended.
    current: Vec<(&'a Task, SlotState)>,
    /// Tasks that are prepared to replace another one.
    replacements: BTreeMap<Slot, &'a Task>,
    /// Tasks that should stop and may still run.
    stopping: Vec<&'a Task>,
    /// Slots of a global service that have ended, and whose node is down now. `desired_tasks` does
    /// not count them.
    ended_on_down_nodes: usize,
}

pub fn service(view: ClusterView<'_>, service: &Service, goal: Goal) -> ServiceStatus {
    let slots = Slots::of(view, service);
    let runs = |it: &&std::sync::Arc<Task>| {
        it.desired == DesiredState::Running
            && observed(view, it).0.state == TaskState::Running
            && view.is_on_up_node(it)
    };

    let desired = desired_tasks(view.state, service) + slots.ended_on_down_nodes;
    let converged = slots.count(SlotState::Converged) + slots.count(SlotState::JustStarted);
    let count = |it: usize| u32::try_from(it).unwrap_or(u32::MAX);
    ServiceStatus {
        running: count(view.state.tasks_of(service.id).filter(runs).count()),
        desired: count(desired),
        completed: count(completed_slots(view.state, service)),
        // Between its runs, a scheduled job has completed tasks, but wants none.
        converged: count(converged.min(desired)),
        stopping: count(slots.stopping.len()),
        progress: progress(view, service, goal, &slots, desired),
    }
}

/// Returns the task that best explains the state of each slot.
pub fn slots(view: ClusterView<'_>, service: &Service) -> Vec<TaskView> {
    let slots = Slots::of(view, service);
    let shown = slots.shown();
    if shown.len() > SLOTS_MAX {
        let awaited = slots.awaited(view);
        return awaited.into_iter().map(|it| task_view(view, it)).collect();
    }

    shown
        .into_iter()
        .map(|(task, _)| task_view(view, task))
        .collect()
}

/// Returns the task that best explains each slot, and whether the slot has converged.
pub(super) fn shown_tasks<'a>(view: ClusterView<'a>, service: &Service) -> Vec<(&'a Task, bool)> {
    Slots::of(view, service).shown()
}

/// Returns the progress of several services, such as those of a stack. The first failure decides,
/// or else the first service that is still progressing.
pub fn combined(services: &[(&str, &Progress)]) -> Progress {
    if let [(_, only)] = services {
        return (*only).clone();
    }

    let mut combined = Progress::Converged;
    for (name, progress) in services {
        match (progress, &combined) {
            (Progress::Failed { reason, exit_code }, _) => {
                let reason = format!("{name}: {reason}");
                let exit_code = *exit_code;
                return Progress::Failed { reason, exit_code };
            }
            (Progress::Progressing { reason }, Progress::Converged) => {
                combined = Progress::Progressing {
                    reason: format!("{name}: {reason}"),
                };
            }
            (Progress::Progressing { .. } | Progress::Converged, _) => {}
        }
    }

    combined
}

impl<'a> Slots<'a> {
    fn of(view: ClusterView<'a>, service: &Service) -> Slots<'a> {
        // A draft without changes shows how the planner sees the slots.
        let mut ids = IdGen::from_seed(0);
        let draft = Draft::new(view.state, view.reported, view.now, &mut ids);
        let planned = slot::slots(&draft, service);

        let mut newest = BTreeMap::new();
        let mut replacements = BTreeMap::new();
        let mut stopping = Vec::new();
        for task in view.state.tasks_of(service.id) {
            let tasks_by_slot = match task.desired {
                DesiredState::Running => &mut newest,
                DesiredState::Ready if !task.status.state.is_terminal() => &mut replacements,
                DesiredState::Ready => continue,
                DesiredState::Shutdown | DesiredState::Remove => {
                    if draft.may_run(task) {
                        stopping.push(&**task);
                    }
                    continue;
                }
            };

            // With start-first, the old task goes on if its replacement fails.
            let rank = |it: &Task| (it.is_live(), it.created.at, it.id);
            let entry: &mut &Task = tasks_by_slot.entry(task.slot).or_insert(task);
            if rank(task) > rank(entry) {
                *entry = task;
            }
        }

        let is_per_node = service.spec.mode.is_per_node();
        let mut current = Vec::new();
        let mut ended_on_down_nodes = 0;
        for task in newest.into_values() {
            let Some(slot) = planned.get(&task.slot) else {
                continue;
            };
            let state = slot_state(view, service, task, slot);
            if is_per_node && slot.live.is_empty() && !view.is_on_up_node(task) {
                // The slot gets a new task only if its node returns: do not wait for that.
                if state == SlotState::Progressing {
                    continue;
                }
                ended_on_down_nodes += 1;
            }

            current.push((task, state));
        }

        Slots {
            current,
            replacements,
            stopping,
            ended_on_down_nodes,
        }
    }

    fn count(&self, state: SlotState) -> usize {
        self.current.iter().filter(|(_, it)| *it == state).count()
    }

    /// Returns the task to show for each slot, and whether the slot has converged. A replacement
    /// explains more than the running task, and than one that had ended before it was created.
    fn shown(&self) -> Vec<(&'a Task, bool)> {
        let mut replacements = self.replacements.clone();
        let mut shown = Vec::new();
        for (task, state) in &self.current {
            let is_converged = matches!(state, SlotState::Converged | SlotState::JustStarted);
            let has_ended_before = |other: &Task| {
                task.status.state.is_terminal() && task.status.since.at < other.created.at
            };

            match replacements.remove(&task.slot) {
                Some(replacement) if is_converged || has_ended_before(replacement) => {
                    shown.push((replacement, false))
                }
                Some(_) | None => shown.push((*task, is_converged)),
            }
        }

        shown.extend(replacements.into_values().map(|it| (it, false)));
        shown
    }

    /// Returns the first task that has not converged, unless it only waits for its turn.
    fn awaited(&self, view: ClusterView<'_>) -> Option<&'a Task> {
        let waits_for_its_turn = |task: &Task| {
            task.desired == DesiredState::Ready
                && observed(view, task).0.state == TaskState::Ready
                && view.is_on_up_node(task)
                && !view.waiting.contains_key(&task.id)
        };

        self.shown()
            .into_iter()
            .find(|(task, is_converged)| !is_converged && !waits_for_its_turn(task))
            .map(|(task, _)| task)
    }
}

fn slot_state(
    view: ClusterView<'_>,
    service: &Service,
    task: &Task,
    planned: &SlotView,
) -> SlotState {
    let is_job = service.spec.mode.is_job();
    // A changed job runs again.
    if is_job && !planned.last_is_current {
        return SlotState::Progressing;
    }

    let (observed, since) = observed(view, task);
    let may_complete = is_job || service.spec.task.restart.condition != RestartCondition::Any;
    if observed.state == TaskState::Running && !is_job && view.is_on_up_node(task) {
        if observed.failure.is_some() {
            return SlotState::Failed;
        }

        let is_stable = view.now.at.since(since.at) >= STABLE_AFTER;
        return if is_stable {
            SlotState::Converged
        } else {
            SlotState::JustStarted
        };
    }

    if observed.state == TaskState::Complete && may_complete {
        return SlotState::Converged;
    }

    // While the end of the task is not stored, the planner still counts it as live.
    let has_ended = task.status.state.is_terminal() && planned.live.is_empty();
    if has_ended && planned.restart == Restart::Never {
        return SlotState::Failed;
    }

    SlotState::Progressing
}

fn progress(
    view: ClusterView<'_>,
    service: &Service,
    goal: Goal,
    slots: &Slots<'_>,
    desired: usize,
) -> Progress {
    if service.stop.is_stopped {
        return progress_of_stop(view, service, goal);
    }
    if let Some(reason) = failed_update(view.state, service, goal) {
        return Progress::Failed {
            reason,
            exit_code: None,
        };
    }

    // A deployment does not wait for a scheduled run.
    if service.spec.schedule.is_some() {
        return Progress::Converged;
    }

    let update = service
        .update
        .as_ref()
        .map(|it| it.state)
        .filter(|it| it.is_under_way());
    let ended = slots.count(SlotState::Converged) + slots.count(SlotState::Failed);
    let is_settled =
        slots.stopping.is_empty() && slots.current.len() == desired && ended == desired;
    if is_settled && update.is_none() {
        let failed = slots
            .current
            .iter()
            .find(|(_, state)| *state == SlotState::Failed);
        return failed.map_or(Progress::Converged, |(task, _)| failed_task(view, task));
    }

    let reason = current_activity(view, slots, update, desired);
    Progress::Progressing { reason }
}

fn progress_of_stop(view: ClusterView<'_>, service: &Service, goal: Goal) -> Progress {
    if let Goal::Revision { .. } = goal {
        return Progress::Failed {
            reason: "another command stopped it".to_owned(),
            exit_code: None,
        };
    }

    let mut tasks = view.state.tasks_of(service.id);
    match tasks.find(|task| view.with_draft(|draft| draft.may_run(task))) {
        Some(task) => Progress::Progressing {
            reason: format!("{} is stopping", task_view(view, task).name()),
        },
        None => Progress::Converged,
    }
}

/// Describes what a service that has not converged is waiting for.
fn current_activity(
    view: ClusterView<'_>,
    slots: &Slots<'_>,
    update: Option<UpdateState>,
    desired: usize,
) -> String {
    if let Some(task) = slots.awaited(view) {
        return task_view(view, task).summary();
    }

    if let Some(task) = slots.stopping.first() {
        let task = task_view(view, task);
        return format!("{} is stopping on {}", task.name(), task.node_name);
    }

    match update {
        Some(update) if update.is_rollback() => "rollback in progress".to_owned(),
        Some(_) => "update in progress".to_owned(),
        None if slots.current.len() == desired => "the tasks have just started".to_owned(),
        None => "the number of tasks is changing".to_owned(),
    }
}

fn failed_task(view: ClusterView<'_>, task: &Task) -> Progress {
    let task = task_view(view, task);
    let exit_code = match task.failure {
        Some(Failure::Exited { code, .. }) if task.is_job => Some(code),
        Some(_) | None => None,
    };
    let why = if task.remark.is_empty() {
        task.state.as_str()
    } else {
        &task.remark
    };

    let reason = if task.state == TaskState::Running {
        format!("{} keeps running, but {why}", task.name())
    } else {
        format!("{} failed and is not restarted: {why}", task.name())
    };
    Progress::Failed { reason, exit_code }
}

/// Returns a task that keeps running although it fails its health check.
pub(super) fn unhealthy_task<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    let mut tasks = state.tasks_of(service.id).map(|it| &**it);
    tasks.find(|it| it.is_live() && it.is_unhealthy())
}

/// Explains an update or a rollback that was paused after a failure.
pub(super) struct PausedUpdate {
    pub(super) cause: String,
    advice: String,
}

/// Returns the command that also undoes what the new image of the service has done to the data.
pub(super) fn rollback_with_data(state: &State, service: &Service) -> Option<String> {
    let stack = service.spec.stack.as_ref()?;
    let point = state.point_before_upgrade_of(service)?;

    let usable = state.usable_points(stack);
    if !usable.contains(&point) || state.point_being_saved(stack).is_some() {
        return None;
    }
    stacks::stop_services(state, stack, &[]).ok()?;

    Some(match usable.len() {
        1 => format!("skep stack rollback --with-data {stack}"),
        _ => format!(
            "skep stack rollback --with-data --to {} {stack}",
            point.stack_version
        ),
    })
}

pub(super) fn paused_update(state: &State, service: &Service) -> Option<PausedUpdate> {
    let update = service.update.as_ref().filter(|it| it.state.is_paused())?;
    let reason = update.trouble.as_ref()?;
    let name = &service.spec.name;

    if unhealthy_task(state, service).is_some_and(|it| it.template == service.template) {
        return Some(PausedUpdate {
            cause: format!(
                "update paused: {reason}. The task keeps running, and the update completes if it \
                 becomes healthy"
            ),
            advice: format!("`skep logs -f {name}` shows what it's doing"),
        });
    }

    if update.state.is_rollback() {
        Some(PausedUpdate {
            cause: format!("rollback paused: {reason}"),
            advice: format!("`skep service history {name}` lists versions"),
        })
    } else {
        let command = rollback_with_data(state, service)
            .unwrap_or_else(|| format!("skep service rollback {name}"));

        Some(PausedUpdate {
            cause: format!("update paused: {reason}"),
            advice: format!("`{command}` undoes it"),
        })
    }
}

/// Returns why an update will not reach the goal, or `None` if it still can.
fn failed_update(state: &State, service: &Service, goal: Goal) -> Option<String> {
    let failure = service
        .update
        .as_ref()
        .and_then(|it| Some((it.state, it.trouble.as_ref()?)));
    let paused = paused_update(state, service).map(|it| format!("{}; {}", it.cause, it.advice));

    let (number, is_under_way) = match goal {
        Goal::Spec => return paused,
        Goal::Replicas => return None,
        Goal::Revision {
            number,
            is_under_way,
        } => (number, is_under_way),
    };

    if service.number == number {
        // Without an update of its own, the command found a failure that existed before.
        return if is_under_way { paused } else { None };
    }

    // An automatic rollback has a reason, unlike one that a user requests.
    let rollback = failure.filter(|(it, _)| service.number == number + 1 && it.is_rollback());
    match rollback {
        Some((UpdateState::RolledBack, reason)) => Some(format!("update rolled back: {reason}")),
        Some(_) => paused,
        None => Some(format!(
            "another command replaced version {number} of the service by version {} (see \
             `skep service history`)",
            service.number
        )),
    }
}

#[cfg(test)]
mod tests;
