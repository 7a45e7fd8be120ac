//! A plan under construction: later planning stages see the decisions of earlier ones.

use crate::planner::image_history;
use crate::planner::pending_reason::PendingReason;
use crate::planner::reported_state::ReportedState;
use crate::state::apply::{place_task, set_state};
use crate::state::change::Change;
use crate::state::primaries::TaskVolume;
use crate::state::{Load, State};
use common::node::{Node, NodeDescription, NodeKind, NodeState, NodeStatus};
use common::service::{Service, TaskSpec};
use common::task::{
    DesiredState, Failure, Observation, Placement, Slot, Task, TaskState, TaskStatus,
};
use common::volume::{PathState, VolumeName};
use common::{IdGen, NodeId, ServiceId, SnapshotId, Stamp, TaskId, Timestamp, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// The current state, overlaid with the changes of this plan.
#[derive(Debug)]
pub struct Draft<'a> {
    pub state: &'a State,
    pub reported: &'a ReportedState,
    pub now: Stamp,
    ids: &'a mut IdGen,
    /// The tasks that this plan creates, changes or removes.
    tasks: BTreeMap<TaskId, ChangedTask<'a>>,
    /// The new tasks in `tasks`, by service.
    created_of: BTreeMap<ServiceId, Vec<TaskId>>,
    /// The stored tasks in `tasks`, by service.
    changed_of: BTreeMap<ServiceId, BTreeSet<TaskId>>,
    /// The nodes that this plan changes.
    nodes: BTreeMap<NodeId, Node>,
    /// Changes that the maps above do not contain.
    others: Vec<Change>,
    wake_at: Option<Timestamp>,
    /// Prepared tasks that must not start yet.
    waiting: BTreeMap<TaskId, PendingReason>,
    /// The primaries that follow from the placements of this plan.
    new_primaries: BTreeMap<VolumeName, NodeId>,
    /// The volumes about which the placements need reports.
    inspected: BTreeSet<VolumeName>,
}

#[derive(Debug)]
struct ChangedTask<'a> {
    /// `None` means that the plan creates the task.
    stored: Option<&'a Task>,
    /// `None` means that the plan removes the task.
    planned: Option<Box<Task>>,
}

impl<'a> Draft<'a> {
    pub fn new(
        state: &'a State,
        reported: &'a ReportedState,
        now: Stamp,
        ids: &'a mut IdGen,
    ) -> Draft<'a> {
        Draft {
            state,
            reported,
            now,
            ids,
            tasks: BTreeMap::new(),
            created_of: BTreeMap::new(),
            changed_of: BTreeMap::new(),
            nodes: BTreeMap::new(),
            others: Vec::new(),
            wake_at: None,
            waiting: BTreeMap::new(),
            new_primaries: BTreeMap::new(),
            inspected: BTreeSet::new(),
        }
    }

    pub fn task(&self, id: TaskId) -> Option<&Task> {
        match self.tasks.get(&id) {
            Some(changed) => changed.planned.as_deref(),
            None => self.state.task(id).map(|it| &**it),
        }
    }

    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        // The stored and the changed tasks are both ordered by ID, so one pass matches them.
        let changed = self.changed_of.get(&service).into_iter().flatten();
        let mut changed = changed.peekable();
        let stored = self.state.tasks_of(service).filter_map(move |task| {
            match changed.next_if_eq(&&task.id) {
                Some(id) => self.task(*id),
                None => Some(&**task),
            }
        });

        let created = self.created_of.get(&service).into_iter().flatten();
        stored.chain(created.filter_map(|id| self.tasks.get(id)?.planned.as_deref()))
    }

    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes
            .get(&id)
            .or_else(|| self.state.node(id).map(|it| &**it))
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.state
            .nodes()
            .map(|it| self.nodes.get(&it.id).unwrap_or(it))
    }

    /// Whether the task has not ended and its node is up.
    pub fn may_run(&self, task: &Task) -> bool {
        let node = task.placement.node().and_then(|it| self.node(it));
        !task.status.state.is_terminal() && node.is_some_and(|it| !it.status.state.is_down())
    }

    pub fn service(&self, id: ServiceId) -> Option<&'a Service> {
        self.state.service(id).map(|it| &**it)
    }

    /// The spec from which the task was created.
    pub fn spec(&self, task: &Task) -> Option<&'a Arc<TaskSpec>> {
        self.state.task_spec(task)
    }

    /// Returns the number of new tasks in this plan. The planner limits it.
    pub fn created(&self) -> usize {
        self.created_of.values().map(Vec::len).sum()
    }

    /// Returns what the live tasks of each node reserve, including this plan's tasks. The order is
    /// that of [`Draft::nodes`].
    pub fn loads(&self) -> Vec<Load> {
        let mut loads: Vec<_> = self.state.loads().collect();
        let node_of = |task: Option<&Task>| task?.placement.node();

        for changed in self.tasks.values() {
            let before = changed.stored.filter(|it| it.is_live());
            let after = changed.planned.as_deref().filter(|it| it.is_live());
            if node_of(before) == node_of(after) {
                continue;
            }

            if let Some(task) = before
                && let Some(load) = load_of_node(&mut loads, task)
            {
                load.reserved = load.reserved.saturating_sub(self.state.reservation(task));
                load.tasks = load.tasks.saturating_sub(1);
            }
            if let Some(task) = after
                && let Some(load) = load_of_node(&mut loads, task)
            {
                load.reserved = load.reserved.saturating_add(self.state.reservation(task));
                load.tasks += 1;
            }
        }

        loads.into_iter().map(|(_, load)| load).collect()
    }

    /// Returns the live tasks without a node, grouped by service and template.
    pub fn unplaced(&self) -> BTreeMap<(ServiceId, Version), Vec<TaskId>> {
        let is_pending = |it: &&Task| it.placement == Placement::Unplaced && it.is_live();
        let old = self.state.unplaced().filter_map(|it| self.task(it.id));
        let created = self.created_of.values().flatten();
        let new = created.filter_map(|id| self.task(*id));

        let mut unplaced: BTreeMap<(ServiceId, Version), Vec<TaskId>> = BTreeMap::new();
        for task in old.chain(new).filter(is_pending) {
            let group = (task.service, task.template);
            unplaced.entry(group).or_default().push(task.id);
        }
        unplaced
    }

    /// The task's latest state: the agent's report, if it is newer than the stored state.
    pub fn observed(&self, task: &Task) -> TaskState {
        let ahead = self.reported.newer_than(task.id, task.status.state);
        ahead.map_or(task.status.state, |(observed, _)| observed.state)
    }

    /// See [`ReportedState::volume_state`].
    pub(crate) fn volume_state(&self, node: NodeId, volume: &VolumeName) -> Option<PathState> {
        self.reported.volume_state(self.state, node, volume)
    }

    pub fn create_task(&mut self, service: &Service, slot: Slot) {
        self.create_task_of(service, slot, service.template, DesiredState::Running);
    }

    pub fn create_task_of(
        &mut self,
        service: &Service,
        slot: Slot,
        template: Version,
        desired: DesiredState,
    ) -> TaskId {
        let id = self.ids.task();
        let task = Task {
            id,
            service: service.id,
            slot,
            template,
            placement: Placement::Unplaced,
            desired,
            status: TaskStatus {
                state: TaskState::New,
                since: self.now,
                failure: None,
            },
            created: self.now,
            ran: None,
            addresses: BTreeMap::new(),
            network_owner: None,
        };

        let created = ChangedTask {
            stored: None,
            planned: Some(Box::new(task)),
        };
        self.tasks.insert(id, created);
        self.created_of.entry(service.id).or_default().push(id);
        id
    }

    pub(crate) fn new_snapshot_id(&mut self) -> SnapshotId {
        self.ids.snapshot()
    }

    pub fn place(&mut self, task: TaskId, node: NodeId) {
        let now = self.now;
        self.change(task, |it| place_task(it, node, now));
    }

    pub fn raise_desired(&mut self, task: TaskId, desired: DesiredState) {
        self.change(task, |task| task.desired = task.desired.max(desired));
    }

    /// Raises the desired state of all matching tasks. A desired state is never lowered.
    pub(crate) fn raise_all(
        &mut self,
        service: &Service,
        desired: DesiredState,
        which: impl Fn(&Task) -> bool,
    ) {
        let tasks: Vec<TaskId> = self
            .tasks_of(service.id)
            .filter(|it| it.desired < desired && which(it))
            .map(|it| it.id)
            .collect();
        for task in tasks {
            self.raise_desired(task, desired);
        }
    }

    pub fn orphan(&mut self, task: TaskId) {
        let now = self.now;
        self.change(task, |it| {
            if it.check_transition(TaskState::Orphaned).is_ok() {
                set_state(it, TaskState::Orphaned, Some(Failure::NodeLost), now);
            }
        });
    }

    pub fn remove_task(&mut self, task: TaskId) {
        self.changed(task).planned = None;
    }

    /// Applies an agent's report, if the task is assigned to that node and the report has news.
    pub fn observe(&mut self, id: TaskId, node: NodeId, report: &Observation) -> ObservationResult {
        let Some(task) = self.task(id) else {
            return ObservationResult::Unknown;
        };
        if task.placement != Placement::OnNode(node) {
            return ObservationResult::Unknown;
        }
        if task.check_report(report).is_err() {
            return ObservationResult::Stale;
        }

        let failure = report.failure.clone().map(|failure| {
            let earlier = image_history::rejections(self.state, task, self.tasks_of(task.service));
            image_history::with_attempt_count(failure, earlier, self.now.at)
        });

        let service = task.service;
        let now = self.now;
        self.change(id, |it| set_state(it, report.state, failure, now));
        ObservationResult::Accepted(service)
    }

    pub fn set_node_state(
        &mut self,
        id: NodeId,
        state: NodeState,
        schedulable_at: Timestamp,
        flaps: u32,
    ) {
        let Some(mut node) = self.node(id).cloned() else {
            return;
        };
        if node.status.state == state {
            return;
        }

        node.status = NodeStatus {
            state,
            since: self.now,
            schedulable_at,
            flaps,
        };
        self.nodes.insert(id, node);
    }

    /// Updates the node's description. This plan already uses the new one.
    pub fn describe_node(
        &mut self,
        id: NodeId,
        description: &NodeDescription,
        kind: NodeKind,
        address: SocketAddr,
    ) {
        let Some(mut node) = self.node(id).cloned() else {
            return;
        };

        node.description = description.clone();
        node.kind = kind;
        node.address = address;
        self.nodes.insert(id, node);
    }

    pub(crate) fn primary(&self, volume: &VolumeName) -> Option<NodeId> {
        self.state
            .primary(volume)
            .or_else(|| self.new_primaries.get(volume).copied())
    }

    /// Whether the primaries of these volumes allow a task on the node.
    pub(crate) fn primaries_allow(&self, volumes: &[TaskVolume<'_>], node: NodeId) -> bool {
        volumes
            .iter()
            .all(|it| it.allows(node, self.primary(&it.name)))
    }

    /// Notes the primary for the rest of this plan. It is no change of its own, because the state
    /// machine derives the primary from the placement.
    pub(crate) fn set_primary(&mut self, volume: &VolumeName, node: NodeId) {
        self.new_primaries.insert(volume.clone(), node);
    }

    pub(crate) fn has_new_primaries(&self) -> bool {
        !self.new_primaries.is_empty()
    }

    /// Asks the nodes whether they have the volume. Returns since when the leader has been asking.
    pub(crate) fn inspect(&mut self, volume: &VolumeName) -> Timestamp {
        self.inspected.insert(volume.clone());
        self.reported.inspected_since(volume).unwrap_or(self.now.at)
    }

    pub(crate) fn take_inspected(&mut self) -> BTreeSet<VolumeName> {
        std::mem::take(&mut self.inspected)
    }

    pub fn push(&mut self, change: Change) {
        self.others.push(change);
    }

    pub(crate) fn changes_volumes(&self) -> bool {
        self.others.iter().any(|it| matches!(it, Change::Volume(_)))
    }

    pub(crate) fn set_waiting(&mut self, task: TaskId, why: PendingReason) {
        self.waiting.insert(task, why);
    }

    pub(crate) fn take_waiting(&mut self) -> BTreeMap<TaskId, PendingReason> {
        std::mem::take(&mut self.waiting)
    }

    /// Requests another plan at this time, because something that waits may continue then.
    pub fn wake_at(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |it| it.min(at)));
    }

    /// Requests another plan at the time when a task that waits may get a node.
    pub(crate) fn wake_for_retry(&mut self, why: &PendingReason) {
        if let Some(at) = why.retry_at() {
            self.wake_at(at);
        }
    }

    fn change(&mut self, id: TaskId, change: impl FnOnce(&mut Task)) {
        if let Some(task) = &mut self.changed(id).planned {
            change(task);
        }
    }

    /// Returns this plan's copy of the task, which is made at the first change.
    fn changed(&mut self, id: TaskId) -> &mut ChangedTask<'a> {
        self.tasks.entry(id).or_insert_with(|| {
            let stored = self.state.task(id).map(|it| &**it);
            if let Some(task) = stored {
                self.changed_of.entry(task.service).or_default().insert(id);
            }
            ChangedTask {
                stored,
                planned: stored.cloned().map(Box::new),
            }
        })
    }

    /// Returns the plan's changes in an order in which they can be applied, and when to plan again.
    pub fn finish(self) -> (Vec<Change>, Option<Timestamp>) {
        let mut changes = Vec::with_capacity(self.tasks.len() + self.nodes.len());

        for (id, node) in self.nodes {
            if let Some(old) = self.state.node(id) {
                push_node_changes(id, old, node, &mut changes);
            }
        }

        for (id, ChangedTask { stored, planned }) in self.tasks {
            match (stored, planned) {
                (None, Some(task)) => changes.push(Change::CreateTask(task)),
                (Some(_), None) => changes.push(Change::RemoveTask { task: id }),
                (Some(old), Some(new)) => push_task_changes(old, &new, &mut changes),
                (None, None) => {}
            }
        }

        changes.extend(self.others);
        (changes, self.wake_at)
    }
}

/// What has become of an agent's report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObservationResult {
    Accepted(ServiceId),
    /// The task cannot change to the reported state.
    Stale,
    /// The node has no such task.
    Unknown,
}

/// Finds the load of the task's node. `loads` is sorted by node ID.
fn load_of_node<'a>(loads: &'a mut [(NodeId, Load)], task: &Task) -> Option<&'a mut Load> {
    let node = task.placement.node()?;
    let index = loads.binary_search_by_key(&node, |(id, _)| *id).ok()?;
    let (_, load) = &mut loads[index];
    Some(load)
}

fn push_node_changes(id: NodeId, old: &Node, new: Node, changes: &mut Vec<Change>) {
    if old.description != new.description || old.kind != new.kind || old.address != new.address {
        changes.push(Change::DescribeNode {
            node: id,
            description: Box::new(new.description),
            kind: new.kind,
            address: new.address,
        });
    }

    if old.status.state != new.status.state {
        changes.push(Change::SetNodeState {
            node: id,
            state: new.status.state,
            schedulable_at: new.status.schedulable_at,
            flaps: new.status.flaps,
        });
    }
}

fn push_task_changes(old: &Task, new: &Task, changes: &mut Vec<Change>) {
    let task = new.id;
    if old.placement != new.placement
        && let Some(node) = new.placement.node()
    {
        changes.push(Change::PlaceTask { task, node });
    } else if old.status.state != new.status.state || old.status.failure != new.status.failure {
        changes.push(state_change(new));
    }

    if old.desired != new.desired {
        changes.push(Change::RaiseDesired {
            task,
            desired: new.desired,
        });
    }
}

/// Returns the change that gives the stored task the state of the planned one.
fn state_change(planned: &Task) -> Change {
    match (planned.status.state, planned.placement.node()) {
        (TaskState::Orphaned, _) | (_, None) => Change::OrphanTask { task: planned.id },
        (state, Some(node)) => Change::ObserveTask {
            task: planned.id,
            node,
            observed: Observation {
                failure: planned.status.failure.clone(),
                ..Observation::of(state)
            },
        },
    }
}
