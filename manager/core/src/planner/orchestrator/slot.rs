//! A service's tasks, grouped by slot.

use crate::planner::draft::Draft;
use crate::planner::rebalance;
use crate::planner::restart::{self, Restart};
use crate::planner::update_policy::{self, FailedTask};
use common::service::{Service, TaskSpec};
use common::task::{DesiredState, Slot, Task, TaskState};
use common::{NodeId, TaskId, Timestamp, Version};
use std::collections::{BTreeMap, BTreeSet};

/// Summary of the tasks in one slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlotView {
    pub(crate) live: Vec<LiveTask>,
    /// A task is still stopping, on a node that is up.
    pub(crate) is_stopping: bool,
    /// What the restart policy says. It is `Never` while the slot has a live task.
    pub(crate) restart: Restart,
    /// The template of the newest task.
    pub(crate) last_template: Version,
    /// The newest task satisfies the current spec.
    pub(crate) last_is_current: bool,
    /// The template that ran before the current update, unless that version has failed too.
    pub(crate) previous_template: Option<Version>,
    /// The newest task whose failure counts against the current update.
    pub(crate) failed: Option<FailedTask>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LiveTask {
    pub(crate) id: TaskId,
    pub(crate) node: Option<NodeId>,
    pub(crate) state: TaskState,
    pub(crate) desired: DesiredState,
    pub(crate) created: Timestamp,
    pub(crate) ran: Option<Timestamp>,
    pub(crate) is_unhealthy: bool,
    /// The task satisfies the service's current spec, so an update need not replace it.
    pub(crate) is_current: bool,
}

/// Returns the slots with at least one task that is not being removed. All other slots are free.
pub(crate) fn slots(draft: &Draft<'_>, service: &Service) -> BTreeMap<Slot, SlotView> {
    let starting = rebalance::starting_task(draft, service);
    let mut tasks: Vec<&Task> = draft
        .tasks_of(service.id)
        .filter(|it| occupies_slot(service, it))
        .filter(|it| Some(it.id) != starting)
        .collect();
    tasks.sort_by_cached_key(|it| (it.slot, it.created.at, it.id));

    let all_tasks = draft.tasks_of(service.id);
    let mut check = UpToDateCheck {
        service,
        over_max_per_node: over_max_per_node(&service.spec.task, service.template, all_tasks),
        compared: BTreeMap::new(),
    };

    tasks
        .chunk_by(|a, b| a.slot == b.slot)
        .map(|tasks| (tasks[0].slot, view(draft, &mut check, tasks)))
        .collect()
}

/// Whether the task counts for its slot. That includes a task that has ended.
pub(crate) fn occupies_slot(service: &Service, task: &Task) -> bool {
    task.desired != DesiredState::Remove && !service.is_of_earlier_run(task.created)
}

/// Summarizes the tasks of one slot, which must be sorted oldest first.
fn view(draft: &Draft<'_>, check: &mut UpToDateCheck<'_>, tasks: &[&Task]) -> SlotView {
    let is_stopping = tasks
        .iter()
        .any(|it| it.desired > DesiredState::Running && draft.may_run(it));
    let failed = tasks
        .iter()
        .rev()
        .find_map(|it| update_policy::update_failure(check.service, it));

    let mut live = Vec::new();
    for task in tasks.iter().filter(|it| it.is_live()) {
        live.push(LiveTask {
            id: task.id,
            node: task.placement.node(),
            state: draft.observed(task),
            desired: task.desired,
            created: task.created.at,
            ran: task.ran,
            is_unhealthy: task.is_unhealthy(),
            is_current: check.is_current(draft, task),
        });
    }

    // A task that was prepared but never started did not occupy the slot.
    let started = tasks
        .iter()
        .copied()
        .filter(|it| it.desired != DesiredState::Ready);
    let restart = if live.is_empty() {
        let history: Vec<&Task> = started.clone().collect();
        restart::decide(draft, check.service, &history)
    } else {
        Restart::Never
    };

    let last = started.clone().next_back();
    let last_template = last.map_or(check.service.template, |it| it.template);
    let last_is_current = last.is_none_or(|it| check.is_current(draft, it));

    // With start-first, the old task outlives its failed replacement, and may end by itself later.
    let update = check.service.update.as_ref();
    let has_worked = |task: &Task| {
        let was_stopped = task.desired > DesiredState::Running;
        let has_lasted = update.is_some_and(|it| task.status.since.at >= it.started.at);
        task.ran.is_some() && (was_stopped || has_lasted)
    };
    let previous = started
        .rev()
        .find(|task| has_worked(task) && !check.is_current(draft, task));
    let previous_template = previous
        .map(|it| it.template)
        .filter(|it| !has_version_failed(check.service, *it));

    SlotView {
        live,
        is_stopping,
        restart,
        previous_template,
        last_template,
        last_is_current,
        failed,
    }
}

fn has_version_failed(service: &Service, template: Version) -> bool {
    let version = service.history.iter().rfind(|it| it.template == template);
    version.is_some_and(|it| it.has_failed)
}

/// Returns the tasks beyond the spec's `replicas_max_per_node`. Tasks with the current template
/// stay, then the oldest ones.
pub(crate) fn over_max_per_node<'t>(
    spec: &TaskSpec,
    template: Version,
    tasks: impl Iterator<Item = &'t Task>,
) -> BTreeSet<TaskId> {
    let Some(max) = spec.replicas_max_per_node else {
        return BTreeSet::new();
    };

    let mut tasks_by_node: BTreeMap<NodeId, Vec<&Task>> = BTreeMap::new();
    for task in tasks.filter(|it| it.is_live()) {
        if let Some(node) = task.placement.node() {
            tasks_by_node.entry(node).or_default().push(task);
        }
    }

    let mut over_max_per_node = BTreeSet::new();
    for mut tasks in tasks_by_node.into_values() {
        tasks.sort_by_key(|it| (it.template != template, it.created.at, it.id));
        over_max_per_node.extend(tasks.iter().skip(max as usize).map(|it| it.id));
    }
    over_max_per_node
}

/// Checks which tasks satisfy the service's current spec.
struct UpToDateCheck<'a> {
    service: &'a Service,
    over_max_per_node: BTreeSet<TaskId>,
    /// Templates that were already compared, and whether they satisfy the current spec.
    compared: BTreeMap<Version, bool>,
}

impl UpToDateCheck<'_> {
    fn is_current(&mut self, draft: &Draft<'_>, task: &Task) -> bool {
        // A scheduled run ends with the spec that it has started with.
        if task.template == self.service.template || self.service.spec.schedule.is_some() {
            return true;
        }

        let spec = &self.service.spec.task;
        let compare = || spec.is_satisfied_by(self.service.task_spec(task.template));
        let satisfies = *self.compared.entry(task.template).or_insert_with(compare);

        let node = task.placement.node().and_then(|it| draft.node(it));
        let fits = node.is_some_and(|node| {
            let mut constraints = spec.constraints.iter();
            constraints.all(|it| it.matches(&node.attributes()))
        });

        satisfies
            && (fits || task.status.state.is_terminal())
            && !self.over_max_per_node.contains(&task.id)
    }
}

impl SlotView {
    /// The task to keep if several are live: a running one if possible, then the oldest.
    pub(crate) fn task_to_keep(&self) -> Option<&LiveTask> {
        task_to_keep(self.live.iter())
    }
}

pub(crate) fn task_to_keep<'a>(live: impl Iterator<Item = &'a LiveTask>) -> Option<&'a LiveTask> {
    live.min_by_key(|task| {
        let should_run = task.desired == DesiredState::Running;
        let runs = should_run && task.state == TaskState::Running;
        (!runs, !should_run, task.created, task.id)
    })
}
