//! Reconciles a node's tasks: compares assignments with containers and returns ordered actions. The
//! containers are the only persistent state: their labels name their tasks.

mod entry;

use crate::container::{
    ContainerEvent, ContainerId, ListedContainer, Operation, OperationFailure, Outcome,
};
use crate::health::{Health, Probe};
use crate::lease::LeaseStatus;
use crate::reports::TaskReport;
use crate::task_machine::{
    self, OperationKind, TaskGoal, next_operation, observe, stopping_message,
};
use common::TaskId;
use common::network::ListeningPorts;
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Observation, TaskState};
use entry::{Entry, PortCheck};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Whether this is the agent's first start since the machine booted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentStart {
    FirstSinceBoot,
    Restart,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    Assignments(AssignmentSet),
    /// The status of the node's lease changed.
    Lease(LeaseStatus),
    /// The event stream is connected, and a listing is in progress.
    ListingBegun,
    /// All containers of skep tasks.
    Listed(Vec<ListedContainer>),
    EngineLost,
    Container(ContainerEvent),
    Progress {
        task: TaskId,
        message: String,
    },
    Finished {
        task: TaskId,
        outcome: Outcome,
    },
    /// The container listens, or the remark explains why the agent no longer waits for that.
    PortChecked {
        task: TaskId,
        remark: Option<String>,
    },
    /// The result of [`Action::WatchPorts`]. The watch is over if the ports have not changed.
    PortsWatched {
        task: TaskId,
        ports: Option<ListeningPorts>,
    },
    /// The result of a probe.
    Probed {
        task: TaskId,
        number: u64,
        found: Result<Health, OperationFailure>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Begin {
        task: TaskId,
        operation: Operation,
    },
    Report(TaskReport),
    /// At most one per task. It runs in parallel to the task's operations.
    Probe(Probe),
    /// Wait until the container listens: on these published ports, or else on those that
    /// [`crate::readiness::ExpectedPorts`] selects.
    WaitForPort {
        task: TaskId,
        id: ContainerId,
        ports: Vec<u16>,
    },
    /// Wait for a while for the running container to listen on other ports than the known ones.
    WatchPorts {
        task: TaskId,
        id: ContainerId,
        known: Option<ListeningPorts>,
    },
    /// List the containers now: the state of a task is uncertain.
    List,
    /// The engine refused an operation: list the containers later, then retry.
    ListLater,
}

#[derive(Debug, Clone)]
pub struct Worker {
    tasks: BTreeMap<TaskId, Entry>,
    /// The engine is connected and its containers are listed. Until then no operation starts,
    /// because unknown containers may exist.
    is_listed: bool,
    /// The complete set was received: tasks outside it are to be removed.
    has_assignments: bool,
    lease: LeaseStatus,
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
            lease: LeaseStatus::Expired,
            interrupted: boot == AgentStart::FirstSinceBoot,
        }
    }

    /// The only entry point. Repeating an input has no effect.
    pub fn handle(&mut self, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Assignments(set) => {
                let changed = self.assign(set);
                self.reconcile(changed, &mut actions);
            }
            Input::Lease(lease) => {
                if self.lease != lease {
                    self.lease = lease;
                    let leased = self.tasks.values().filter(|it| it.is_at_most_one());
                    let leased = leased.map(|it| it.task).collect();
                    self.reconcile(leased, &mut actions);
                }
            }
            Input::ListingBegun => {
                for entry in self.tasks.values_mut() {
                    entry.has_changed = false;
                }
            }
            Input::Listed(containers) => {
                self.listed(containers);
                self.reconcile(self.tasks.keys().copied().collect(), &mut actions);
            }
            Input::EngineLost => {
                self.is_listed = false;
                self.interrupted = true;
                for entry in self.tasks.values_mut() {
                    entry.is_uncertain = true;
                }
            }
            Input::Container(event) => {
                let task = event.task;
                if let Some(entry) = self.tasks.get_mut(&task) {
                    entry.handle_event(event, self.interrupted);
                }
                self.reconcile(BTreeSet::from([task]), &mut actions);
            }
            Input::Progress { task, message } => {
                let entry = self.tasks.get_mut(&task);
                actions.extend(entry.and_then(|it| progress(it, message)));
            }
            Input::Finished { task, outcome } => {
                let entry = self.tasks.get_mut(&task);
                actions.extend(entry.and_then(|it| it.finished(outcome)));
                self.reconcile(BTreeSet::from([task]), &mut actions);
            }
            Input::PortChecked { task, remark } => {
                if let Some(entry) = self.tasks.get_mut(&task) {
                    entry.port = PortCheck::Done { remark };
                }
                self.reconcile(BTreeSet::from([task]), &mut actions);
            }
            Input::PortsWatched { task, ports } => {
                if let Some(entry) = self.tasks.get_mut(&task) {
                    entry.ports_watched(ports);
                }
                self.reconcile(BTreeSet::from([task]), &mut actions);
            }
            Input::Probed {
                task,
                number,
                found,
            } => {
                if let Some(entry) = self.tasks.get_mut(&task) {
                    entry.probed(number, found);
                }
                self.reconcile(BTreeSet::from([task]), &mut actions);
            }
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

    /// The tasks whose containers run.
    pub fn running(&self) -> impl Iterator<Item = (&Arc<Assignment>, &ContainerId)> {
        let running = self.tasks.values().filter(|it| it.is_running());
        running.filter_map(|it| Some((it.assignment.as_ref()?, it.container.id()?)))
    }

    pub fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub fn assignment(&self, task: TaskId) -> Option<&Arc<Assignment>> {
        self.tasks.get(&task)?.assignment.as_ref()
    }

    pub fn container(&self, task: TaskId) -> Option<&ContainerId> {
        self.tasks.get(&task)?.container.id()
    }

    /// Whether unknown tasks or containers may exist.
    fn is_incomplete(&self) -> bool {
        !self.is_listed || !self.has_assignments
    }

    /// Whether the task's container runs or may still start. True if unknown.
    pub fn may_run(&self, task: TaskId) -> bool {
        self.tasks
            .get(&task)
            .map_or_else(|| self.is_incomplete(), Entry::may_run)
    }

    /// Whether the managers want the task to be prepared or to run.
    pub fn is_desired(&self, task: TaskId) -> bool {
        is_desired(self.assignment(task).map(|it| it.desired))
    }

    pub fn is_at_most_one(&self, task: TaskId) -> bool {
        self.tasks.get(&task).is_some_and(Entry::is_at_most_one)
    }

    pub fn has_at_most_one(&self) -> bool {
        self.tasks.values().any(Entry::is_at_most_one)
    }

    /// Whether this container runs or may still start. True if unknown.
    pub fn may_run_in(&self, id: &ContainerId) -> bool {
        self.is_incomplete() || self.tasks.values().any(|it| it.may_run_in(id))
    }

    /// Whether the node has certainly no task and no container of skep.
    pub fn is_empty(&self) -> bool {
        self.is_listed && self.tasks.is_empty()
    }

    fn assign(&mut self, set: AssignmentSet) -> BTreeSet<TaskId> {
        let (put, gone) = match set {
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

    fn listed(&mut self, containers: Vec<ListedContainer>) {
        let interrupted = std::mem::replace(&mut self.interrupted, false);
        self.is_listed = true;

        let mut containers: BTreeMap<TaskId, ListedContainer> =
            containers.into_iter().map(|it| (it.task, it)).collect();
        for task in containers.keys().copied() {
            self.tasks
                .entry(task)
                .or_insert_with(|| Entry::new(task, false));
        }

        for (task, entry) in &mut self.tasks {
            entry.listed(containers.remove(task), interrupted);
        }
    }

    fn goal(&self, entry: &Entry) -> TaskGoal {
        match &entry.assignment {
            Some(assignment) => Some(assignment.desired),
            None => self.has_assignments.then_some(DesiredState::Remove),
        }
    }

    /// Reports the state of these tasks and starts the next operations.
    fn reconcile(&mut self, tasks: BTreeSet<TaskId>, actions: &mut Vec<Action>) {
        for task in tasks {
            let Some(entry) = self.tasks.get(&task) else {
                continue;
            };
            let goal = self.goal(entry);
            // Other tasks need no lease.
            let lease = if entry.is_at_most_one() {
                self.lease
            } else {
                LeaseStatus::MayStart
            };
            let is_certain = self.is_listed && !entry.is_uncertain;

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
}

fn is_desired(goal: TaskGoal) -> bool {
    matches!(goal, Some(DesiredState::Ready | DesiredState::Running))
}

const NO_LEASE: &str =
    "waiting for a lease: the managers must confirm that the task runs nowhere else";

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
        forced_end = task_machine::forced_end(goal, &entry.container, lease);
        own_stop = entry.own_stop_reason(goal);
    }

    if let Some(end) = forced_end.as_ref().or(own_stop.as_ref()) {
        actions.extend(entry.report_message(stopping_message(end)));
    } else {
        let mut observation = observe(goal, &entry.container, entry.busy);
        actions.extend(entry.check_port(&mut observation));
        actions.extend(entry.watch_ports(&mut observation));
        let needs_lease = lease != LeaseStatus::MayStart && entry.waits_for_start();
        if observation.state == TaskState::Starting && needs_lease {
            NO_LEASE.clone_into(&mut observation.message);
        }
        actions.extend(entry.advance(observation));
    }

    if entry.busy.is_some() || entry.awaits_listing {
        return;
    }
    // A task is a single attempt: it never starts again after it has ended.
    let is_over = is_desired(goal) && entry.has_ended();
    let next_goal = if is_over {
        Some(DesiredState::Shutdown)
    } else {
        goal
    };
    let next = match forced_end {
        Some(_) => Some(OperationKind::Stop),
        None => next_operation(next_goal, &entry.container, entry.image(), lease),
    };

    let operation = next.and_then(|it| entry.begin(it, forced_end.unwrap_or_default()));
    if let Some(operation) = operation {
        if let Operation::Pull(request) = &operation {
            actions.extend(entry.advance(preparing(format!("pulling {}", request.image.name()))));
        }
        actions.push(Action::Begin {
            task: entry.task,
            operation,
        });
    } else if goal == Some(DesiredState::Running) {
        actions.extend(entry.begin_probe().map(Action::Probe));
    }
}

fn preparing(message: String) -> Observation {
    Observation {
        message,
        ..Observation::of(TaskState::Preparing)
    }
}

fn progress(entry: &mut Entry, message: String) -> Option<Action> {
    let is_pulling = entry.busy == Some(OperationKind::Pull) && !entry.has_ended();
    if !is_pulling {
        return None;
    }

    entry.advance(preparing(message))
}

/// Whether the task is not assigned and has no container. A pull in progress may finish on its own.
fn can_be_dropped(entry: &Entry) -> bool {
    let is_idle = matches!(entry.busy, None | Some(OperationKind::Pull));
    entry.assignment.is_none() && entry.container.id().is_none() && is_idle
}
