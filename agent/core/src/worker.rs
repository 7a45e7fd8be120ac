//! Reconciles a node's tasks: compares assignments with containers and returns ordered actions. The
//! worker keeps nothing on the disk: the labels of the containers name their tasks.
//!
//! Each input takes two steps. First it updates what is cached about the tasks that it concerns.
//! Then each of these tasks reports its state if that has changed, and begins its next operation
//! unless one is in progress. [`crate::task_machine`] decides which state and which operation.

mod entry;

use crate::container::{
    ContainerEvent, ContainerId, ListedContainer, Operation, OperationFailure, Outcome,
};
use crate::health::{Health, Probe};
use crate::lease::LeaseStatus;
use crate::reports::TaskReport;
use crate::task_machine::{
    self, ContainerStatus, EndReason, OperationKind, TaskGoal, next_operation, observe,
    stopping_message,
};
use common::TaskId;
use common::network::ListeningPorts;
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Observation, TaskState};
use entry::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NO_LEASE: &str =
    "waiting for a lease: the managers must confirm that the task runs nowhere else";

/// Whether this is the agent's first start since the machine booted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentStart {
    FirstSinceBoot,
    Restart,
}

/// An event that the worker reacts to, such as new assignments or the result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    Assignments(AssignmentSet),
    /// The status of each task that needs a lease.
    Leases(BTreeMap<TaskId, LeaseStatus>),
    /// The event stream is connected, and a listing is in progress.
    ListingBegun,
    /// The listing is complete. It has all containers of skep tasks.
    Listed(Vec<ListedContainer>),
    /// The connection to the engine is lost, so events may be missing.
    EngineLost,
    Container(ContainerEvent),
    /// The task's container must start again. Only [`crate::offline`] decides this.
    Restart(TaskId),
    /// The sidecar must stop, because the task whose network it has is about to be restarted.
    NetworkOwnerEnded(TaskId),
    /// The pull of the task's image has made progress.
    Progress {
        task: TaskId,
        message: String,
    },
    /// This is the result of [`Action::Begin`].
    Finished {
        task: TaskId,
        outcome: Outcome,
    },
    /// This is the result of [`Action::WaitForPort`].
    PortChecked {
        task: TaskId,
        /// What is wrong, or `None` if the container listens.
        remark: Option<String>,
        /// See [`crate::readiness::must_listen`].
        must_listen: bool,
    },
    /// This is the result of [`Action::WatchPorts`]. The watch is over if the ports are the same.
    PortsWatched {
        task: TaskId,
        ports: Option<ListeningPorts>,
    },
    /// This is the result of [`Action::Probe`].
    Probed {
        task: TaskId,
        number: u64,
        found: Result<Health, OperationFailure>,
    },
}

/// An effect that the worker's caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Begin an operation. A task has at most one at a time.
    Begin {
        task: TaskId,
        operation: Operation,
    },
    Report(TaskReport),
    /// Run a health check. A task has at most one at a time, in parallel to its operations.
    Probe(Probe),
    /// Wait for a while for the container to listen on the ports that
    /// [`crate::readiness::ExpectedPorts`] selects.
    WaitForPort {
        task: TaskId,
        id: ContainerId,
    },
    /// Wait for a while for the running container to listen on other ports than the known ones.
    WatchPorts {
        task: TaskId,
        id: ContainerId,
        known: Option<ListeningPorts>,
    },
    /// List the containers now: the state of a task is uncertain.
    List,
    /// List the containers later: an operation has failed, and is repeated after that.
    ListLater,
}

/// Reconciles the tasks of one node: it compares the assignments with the containers, and returns
/// actions.
#[derive(Debug, Clone)]
pub struct Worker {
    tasks: BTreeMap<TaskId, Entry>,
    /// The engine is connected and its containers are listed. Until then no operation starts,
    /// because unknown containers may exist.
    is_listed: bool,
    /// The complete set was received: tasks outside it are to be removed.
    has_assignments: bool,
    leases: BTreeMap<TaskId, LeaseStatus>,
    /// The machine or the engine restarted: containers that the next listing shows as exited were
    /// stopped by that.
    interrupted: bool,
}

impl Worker {
    pub fn new(boot: AgentStart) -> Worker {
        Worker {
            tasks: BTreeMap::new(),
            is_listed: false,
            has_assignments: false,
            leases: BTreeMap::new(),
            interrupted: boot == AgentStart::FirstSinceBoot,
        }
    }

    /// This is the only way to change a worker. Repeating an input has no effect.
    pub fn handle(&mut self, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();

        let mut affected_tasks = match input {
            Input::Assignments(set) => self.assign(set),
            Input::Leases(leases) => self.set_leases(leases),
            Input::ListingBegun => {
                self.listing_begun();
                BTreeSet::new()
            }
            Input::Listed(containers) => {
                self.listed(containers);
                self.tasks.keys().copied().collect()
            }
            Input::EngineLost => {
                self.engine_lost();
                BTreeSet::new()
            }
            Input::Container(event) => {
                let interrupted = self.interrupted;
                self.update(event.task, |it| it.handle_event(event, interrupted))
            }
            Input::Restart(task) => self.update(task, |it| actions.extend(it.restart())),
            Input::NetworkOwnerEnded(task) => {
                self.update(task, |it| actions.extend(it.stop_as_sidecar()))
            }
            Input::Progress { task, message } => {
                self.update(task, |it| actions.extend(progress(it, message)));
                BTreeSet::new()
            }
            Input::Finished { task, outcome } => {
                self.update(task, |it| actions.extend(it.finished(outcome)))
            }
            Input::PortChecked {
                task,
                remark,
                must_listen,
            } => self.update(task, |it| it.port_checked(remark, must_listen)),
            Input::PortsWatched { task, ports } => self.update(task, |it| it.ports_watched(ports)),
            Input::Probed {
                task,
                number,
                found,
            } => self.update(task, |it| it.probed(number, found)),
        };

        // Another task may have waited for the end of a restarted one.
        if affected_tasks.iter().any(|it| self.is_restarted(*it)) {
            affected_tasks.extend(self.tasks.keys());
        }

        for task in affected_tasks {
            self.reconcile(task, &mut actions);
        }
        actions
    }

    /// Reports the current state of every assigned task, for a new manager.
    pub fn task_reports(&self) -> impl Iterator<Item = TaskReport> {
        self.tasks
            .values()
            .filter(|it| it.assignment.is_some())
            .filter_map(|entry| {
                let observation = entry.observed.clone()?;
                Some(TaskReport {
                    task: entry.task,
                    observation,
                })
            })
    }

    /// Returns the tasks whose containers run.
    pub fn running(&self) -> impl Iterator<Item = (&Arc<Assignment>, &ContainerId)> {
        let running = self.tasks.values().filter(|it| it.is_running());
        running.filter_map(|it| Some((it.assignment.as_ref()?, it.container.id()?)))
    }

    /// Returns the tasks that were restarted without a leader, and are ready for connections.
    pub fn restarted(&self) -> impl Iterator<Item = TaskId> {
        self.tasks
            .values()
            .filter(|it| it.serves_after_restart())
            .map(|it| it.task)
    }

    /// Returns why the last restart of the task could not be carried out.
    pub fn restart_failure(&self, task: TaskId) -> Option<&OperationFailure> {
        self.tasks.get(&task)?.restart_failure.as_ref()
    }

    pub(crate) fn is_restarted(&self, task: TaskId) -> bool {
        self.tasks.get(&task).is_some_and(|it| it.is_restarted)
    }

    pub fn is_running(&self, task: TaskId) -> bool {
        self.tasks.get(&task).is_some_and(Entry::is_running)
    }

    pub fn has_exited(&self, task: TaskId) -> bool {
        matches!(
            self.settled_container(task),
            Some(ContainerStatus::Ended(..))
        )
    }

    /// Returns the status of the task's container, unless it is uncertain or about to change.
    pub(crate) fn settled_container(&self, task: TaskId) -> Option<&ContainerStatus> {
        let entry = self.tasks.get(&task)?;
        let is_settled = self.is_listed && !entry.is_uncertain && entry.busy.is_none();
        is_settled.then_some(&entry.container)
    }

    pub fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub fn assignment(&self, task: TaskId) -> Option<&Arc<Assignment>> {
        self.tasks.get(&task)?.assignment.as_ref()
    }

    pub fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.tasks
            .values()
            .filter_map(|it| it.assignment.as_deref())
    }

    pub fn container(&self, task: TaskId) -> Option<&ContainerId> {
        self.tasks.get(&task)?.container.id()
    }

    /// Whether unknown tasks or containers may exist.
    fn is_incomplete(&self) -> bool {
        !self.is_listed || !self.has_assignments
    }

    /// Whether the task's container runs or may still start. If that is unknown, it may.
    pub fn may_run(&self, task: TaskId) -> bool {
        match self.tasks.get(&task) {
            Some(entry) => entry.may_run(),
            None => self.is_incomplete(),
        }
    }

    /// Whether the managers want the task to be prepared or to run.
    pub fn is_desired(&self, task: TaskId) -> bool {
        is_desired(self.assignment(task).map(|it| it.desired))
    }

    /// Returns the assigned containers that run or may still start.
    pub(crate) fn possibly_running(&self) -> impl Iterator<Item = (&Assignment, &ContainerId)> {
        self.tasks.values().filter_map(|entry| {
            let container = entry.container.id().filter(|it| entry.may_run_in(it))?;
            Some((entry.assignment.as_deref()?, container))
        })
    }

    /// A task that needs a lease neither starts nor stops until its status has arrived.
    pub(crate) fn lease_status(&self, assignment: &Assignment) -> LeaseStatus {
        if assignment.lease_length().is_none() {
            return LeaseStatus::MayStart;
        }

        let known = self.leases.get(&assignment.task).copied();
        known.unwrap_or(LeaseStatus::MayRun)
    }

    /// Whether this container runs or may still start. If that is unknown, it may.
    pub fn may_run_in(&self, id: &ContainerId) -> bool {
        self.is_incomplete() || self.tasks.values().any(|it| it.may_run_in(id))
    }

    /// Whether the node has certainly no task and no container of skep.
    pub fn is_empty(&self) -> bool {
        self.is_listed && self.tasks.is_empty()
    }

    /// Changes the task's entry if it has one. Returns the task, which must be reconciled then.
    fn update(&mut self, task: TaskId, change: impl FnOnce(&mut Entry)) -> BTreeSet<TaskId> {
        if let Some(entry) = self.tasks.get_mut(&task) {
            change(entry);
        }
        BTreeSet::from([task])
    }

    /// Returns the tasks whose assignments may have changed.
    fn assign(&mut self, set: AssignmentSet) -> BTreeSet<TaskId> {
        let (put, gone) = match set {
            // A complete set replaces all earlier assignments.
            AssignmentSet::Complete(put) => {
                self.has_assignments = true;
                (put, self.tasks.keys().copied().collect())
            }
            AssignmentSet::Changes { put, remove } => (put, remove),
        };

        let mut changed = BTreeSet::new();
        for task in gone {
            changed.insert(task);
            if let Some(entry) = self.tasks.get_mut(&task) {
                entry.assignment = None;
            }
        }

        let is_uncertain = !self.is_listed;
        for assignment in put {
            let task = assignment.task;
            changed.insert(task);

            let entry = self
                .tasks
                .entry(task)
                .or_insert_with(|| Entry::new(task, is_uncertain));
            entry.assignment = Some(Arc::new(assignment));
        }

        changed
    }

    /// Returns the tasks whose status has changed.
    fn set_leases(&mut self, leases: BTreeMap<TaskId, LeaseStatus>) -> BTreeSet<TaskId> {
        let before = std::mem::replace(&mut self.leases, leases);

        let changed = self
            .leases
            .iter()
            .filter(|(task, status)| before.get(task) != Some(status));
        changed.map(|(task, _)| *task).collect()
    }

    fn engine_lost(&mut self) {
        self.is_listed = false;
        self.interrupted = true;

        for entry in self.tasks.values_mut() {
            entry.is_uncertain = true;
            entry.awaits_restart_event = false;
        }
    }

    /// From now on, each change of a task is newer than the listing.
    fn listing_begun(&mut self) {
        for entry in self.tasks.values_mut() {
            entry.has_changed = false;
        }
    }

    fn listed(&mut self, containers: Vec<ListedContainer>) {
        let interrupted = std::mem::replace(&mut self.interrupted, false);
        self.is_listed = true;

        let mut containers: BTreeMap<TaskId, ListedContainer> =
            containers.into_iter().map(|it| (it.task, it)).collect();

        // A container without an assignment needs an entry too, so that it can be removed.
        for task in containers.keys().copied() {
            self.tasks
                .entry(task)
                .or_insert_with(|| Entry::new(task, false));
        }

        for (task, entry) in &mut self.tasks {
            entry.listed(containers.remove(task), interrupted);
        }
    }

    /// A task without an assignment is removed, but only once all assignments have arrived.
    fn goal(&self, entry: &Entry) -> TaskGoal {
        match &entry.assignment {
            Some(assignment) => Some(assignment.desired),
            None => self.has_assignments.then_some(DesiredState::Remove),
        }
    }

    /// Whether the task must not start yet, because the one that it replaces is still stopping.
    ///
    /// Normally the leader waits for that. But it may have heard of that task's end, and not that
    /// this node has restarted it since. Both tasks would then use the same devices and ports.
    fn waits_for_restarted_task(&self, entry: &Entry) -> bool {
        let (Some(own), ContainerStatus::Created(_)) = (&entry.assignment, &entry.container) else {
            return false;
        };
        if own.desired != DesiredState::Running {
            return false;
        }

        let may_have_same_slot = |other: &Entry| {
            let assignment = other.assignment.as_ref();
            assignment.is_none_or(|it| (it.service, it.slot) == (own.service, own.slot))
        };
        let restarted = self.tasks.values().filter(|it| it.is_restarted);
        let mut unwanted = restarted.filter(|it| !is_desired(self.goal(it)));

        unwanted.any(|it| may_have_same_slot(it) && (it.is_running() || it.is_starting()))
    }

    /// Reports the state of the task and begins its next operation, or drops it if nothing is left.
    fn reconcile(&mut self, task: TaskId, actions: &mut Vec<Action>) {
        let Some(entry) = self.tasks.get(&task) else {
            return;
        };
        if self.waits_for_restarted_task(entry) {
            return;
        }

        let goal = self.goal(entry);
        let is_certain = self.is_listed && !entry.is_uncertain;

        let lease = entry
            .assignment
            .as_ref()
            .map_or(LeaseStatus::MayStart, |it| self.lease_status(it));

        let entry = self
            .tasks
            .get_mut(&task)
            .expect("the task was looked up above");
        if is_certain {
            reconcile_task(entry, goal, lease, actions);
        } else if is_desired(goal) && entry.observed.is_none() {
            actions.extend(entry.advance(Observation::of(TaskState::Accepted)));
        }

        // Until the first complete set, any task may still turn out to be assigned.
        if self.has_assignments && can_be_dropped(entry) {
            self.tasks.remove(&task);
        }
    }
}

fn is_desired(goal: TaskGoal) -> bool {
    matches!(goal, Some(DesiredState::Ready | DesiredState::Running))
}

/// Reports the state of a task whose container is known, and begins its next operation.
fn reconcile_task(
    entry: &mut Entry,
    goal: TaskGoal,
    lease: LeaseStatus,
    actions: &mut Vec<Action>,
) {
    entry.detect_lost_container();

    let mut forced_end = None;
    let mut own_stop = None;
    if !entry.has_ended() {
        let keeps_unhealthy = entry
            .assignment
            .as_ref()
            .is_some_and(|it| it.keeps_unhealthy);
        forced_end = task_machine::forced_end(goal, &entry.container, lease, keeps_unhealthy);
        own_stop = entry.own_stop_reason(goal);
    }

    // While the agent stops a container by its own decision, the task keeps its state. Otherwise
    // the replacement would start before the container has stopped.
    match forced_end.as_ref().or(own_stop.as_ref()) {
        Some(end) => actions.extend(entry.report_message(stopping_message(end))),
        None => report_state(entry, goal, lease, actions),
    }

    if entry.busy.is_some() || entry.awaits_listing {
        return;
    }

    let operation = match forced_end {
        Some(end) => entry.begin(OperationKind::Stop, end),
        None => begin_towards_goal(entry, goal, lease),
    };
    match operation {
        Some(operation) => request(entry, operation, actions),
        None if goal == Some(DesiredState::Running) => {
            actions.extend(entry.begin_probe().map(Action::Probe));
        }
        None => {}
    }
}

fn report_state(entry: &mut Entry, goal: TaskGoal, lease: LeaseStatus, actions: &mut Vec<Action>) {
    let mut observation = observe(goal, &entry.container, entry.busy);
    actions.extend(entry.check_port(&mut observation));
    actions.extend(entry.watch_ports(&mut observation));

    let needs_lease = lease != LeaseStatus::MayStart && entry.waits_for_start();
    if observation.state == TaskState::Starting && needs_lease {
        NO_LEASE.clone_into(&mut observation.message);
    }

    actions.extend(entry.advance(observation));
}

fn begin_towards_goal(entry: &mut Entry, goal: TaskGoal, lease: LeaseStatus) -> Option<Operation> {
    // A task is a single attempt: after its end, only `Input::Restart` starts it again.
    let is_over = is_desired(goal) && entry.has_ended();
    let next_goal = if is_over {
        Some(DesiredState::Shutdown)
    } else {
        goal
    };

    let kind = next_operation(next_goal, &entry.container, entry.image(), lease)?;
    entry.begin(kind, EndReason::Stopped)
}

/// Passes an operation to the runtime. A pull can take long, so it is reported first.
fn request(entry: &mut Entry, operation: Operation, actions: &mut Vec<Action>) {
    if let Operation::Pull(pull) = &operation {
        let message = format!("pulling {}", pull.image.name());
        actions.extend(entry.advance(preparing(message)));
    }

    actions.push(Action::Begin {
        task: entry.task,
        operation,
    });
}

fn preparing(message: String) -> Observation {
    Observation {
        message,
        ..Observation::of(TaskState::Preparing)
    }
}

fn progress(entry: &mut Entry, message: String) -> Option<Action> {
    match entry.busy? {
        OperationKind::Pull => entry.advance(preparing(message)),
        OperationKind::Create | OperationKind::Start => entry.report_message(message),
        OperationKind::Stop | OperationKind::Remove => None,
    }
}

/// Whether the task is not assigned and has no container. A pull in progress may finish on its own.
fn can_be_dropped(entry: &Entry) -> bool {
    let is_idle = matches!(entry.busy, None | Some(OperationKind::Pull));
    entry.assignment.is_none() && entry.container.id().is_none() && is_idle
}
