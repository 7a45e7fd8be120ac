//! A node is offline while it has no session with a leader. Then it restarts its own tasks, as
//! Docker would with `restart: always`.
//!
//! Only a leader creates tasks. So an offline node starts the *same container* again, and takes
//! back its report of the end. When a leader is back, it finds the task running as it has left it.
//! If it has replaced the task meanwhile, its assignments stop it as usual.
//!
//! The node's assignments may be old: its data can have failed over while it had no power. So it
//! asks the other nodes for their tasks, and gives way if one has a newer task in the same slot.

use crate::lease::{BootTime, LeaseStatus};
use crate::task_machine::{ContainerStatus, EndReason};
use crate::worker::{Input, Worker};
use common::TaskId;
use common::service::{RestartCondition, RestartPolicy};
use common::task::DesiredState;
use common::task::assignment::{Assignment, AssignmentSet, SlotTask};
use common::time::backoff;
use common::volume::writers::WritableMount;
use std::collections::BTreeMap;
use std::time::Duration;

/// An election, or the start of a manager, normally takes less time.
const OFFLINE_AFTER: Duration = Duration::from_secs(5);
/// The other nodes have the rest of this time to name newer tasks.
const RESTART_AFTER: Duration = Duration::from_secs(10);

/// The time between two attempts doubles, until the task has lasted for [`STABLE_AFTER`].
const INTERVAL_FIRST: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Decides which containers this node restarts by itself while it has no leader.
#[derive(Debug, Clone)]
pub struct OfflineRestarts {
    /// The tasks that should run, without jobs. The agent keeps them on its disk.
    tasks: BTreeMap<TaskId, Assignment>,

    /// It is `None` while a leader answers.
    without_leader_since: Option<BootTime>,
    attempts: BTreeMap<TaskId, Attempts>,
}

/// Why only a manager can start a task again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it is at-most-one, so a manager must confirm that it runs nowhere else")]
    NeedsLease,
    #[error("it has `failover: auto`, so a manager must confirm that no standby has taken over")]
    MayHaveFailedOver,
    #[error("its restart policy does not allow a restart")]
    Policy,
    #[error("its container was removed, or has never run")]
    NoContainer,
}

/// The restarts of one task since the node has lost its leader.
#[derive(Debug, Clone, Default)]
struct Attempts {
    last_at: Option<BootTime>,
    in_a_row: u32,

    /// When the current end of the container was first seen.
    ended_at: Option<BootTime>,
    /// When the task has failed. This is only recorded if its policy limits the attempts.
    failed_at: Vec<BootTime>,
}

impl OfflineRestarts {
    /// `stored` is what [`Self::tasks`] has returned before the agent was restarted.
    pub fn new(stored: Vec<Assignment>, now: BootTime) -> OfflineRestarts {
        OfflineRestarts {
            tasks: stored.into_iter().map(|it| (it.task, it)).collect(),
            without_leader_since: Some(now),
            attempts: BTreeMap::new(),
        }
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Assignment> {
        self.tasks.values()
    }

    pub fn assign(&mut self, set: &AssignmentSet) {
        let put = match set {
            AssignmentSet::Complete(put) => {
                self.tasks.clear();
                put
            }
            AssignmentSet::Changes { put, remove } => {
                self.tasks.retain(|task, _| !remove.contains(task));
                put
            }
        };

        for assignment in put {
            if assignment.desired != DesiredState::Running || assignment.is_job {
                self.tasks.remove(&assignment.task);
                continue;
            }

            // This field differs in the next session, which must not cause a write to the disk.
            let stored = Assignment {
                was_running: false,
                ..assignment.clone()
            };
            self.tasks.insert(stored.task, stored);
        }
    }

    /// Call this when a leader has opened a session, or has refused this machine. The clone of a
    /// card, for example, must not start the tasks of its original.
    pub fn leader_answered(&mut self) {
        self.without_leader_since = None;
        self.attempts.clear();
    }

    pub fn session_lost(&mut self, now: BootTime) {
        self.without_leader_since.get_or_insert(now);
    }

    /// Returns for how long the node has had no leader, if that is long enough to be offline.
    pub fn offline_for(&self, now: BootTime) -> Option<Duration> {
        let time = self.without_leader_since?.until(now);
        (time >= OFFLINE_AFTER).then_some(time)
    }

    /// Whether the node must keep asking the others for their tasks.
    pub fn must_ask_others(&self, now: BootTime) -> bool {
        self.offline_for(now).is_some() && self.tasks().any(writes_data)
    }

    /// Gives up the tasks with data for which another node has newer ones. Returns the assignments
    /// that stop them.
    pub fn give_way(&mut self, of_other_node: &[SlotTask]) -> Vec<Assignment> {
        if self.without_leader_since.is_none() {
            return Vec::new();
        }

        let is_replaced = |own: &Assignment| of_other_node.iter().any(|it| it.replaces(own));
        self.tasks
            .extract_if(.., |_, own| writes_data(own) && is_replaced(own))
            .map(|(_, own)| shut_down(own))
            .collect()
    }

    /// Forgets all tasks. Returns the assignments that stop those which were restarted.
    pub fn give_up_all(&mut self, worker: &Worker) -> Vec<Assignment> {
        let all = std::mem::take(&mut self.tasks).into_values();
        all.filter(|it| worker.is_restarted(it.task))
            .map(shut_down)
            .collect()
    }

    /// Returns the inputs for the worker that are due. Call this about twice a second while there
    /// is no leader.
    pub fn poll(&mut self, worker: &Worker, now: BootTime) -> Vec<Input> {
        let mut inputs = Vec::new();
        if self.offline_for(now).is_none_or(|it| it < RESTART_AFTER) {
            return inputs;
        }

        for assignment in self.tasks.values().filter(|it| may_restart(it)) {
            let task = assignment.task;
            let Some(container) = worker.settled_container(task) else {
                continue;
            };

            // After a restart of the agent, the worker knows only the containers.
            if has_run(container) && worker.assignment(task).is_none() {
                inputs.push(Input::Assignments(AssignmentSet::Changes {
                    put: vec![assignment.clone()],
                    remove: Vec::new(),
                }));
            }

            let ContainerStatus::Ended(_, end) = container else {
                continue;
            };
            let policy = &assignment.spec.restart;
            let attempts = self.attempts.entry(task).or_default();

            // A restart that could not be carried out is no further failure of the task.
            let is_failure = is_own_end(end) && worker.restart_failure(task).is_none();
            attempts.note_end(policy, is_failure, now);
            if !attempts.allows_restart(policy, end) || attempts.due_at(policy, end) > now {
                continue;
            }

            if lacks_lease(worker, assignment) || waits_for_network_owner(worker, assignment) {
                continue;
            }

            // A sidecar would stay in the network of the previous run, so it restarts too.
            let sidecars = running_sidecars(worker, assignment);
            if sidecars.is_empty() {
                attempts.begin(now);
                inputs.push(Input::Restart(task));
            } else {
                inputs.extend(sidecars.into_iter().map(Input::NetworkOwnerEnded));
            }
        }

        inputs
    }

    /// Returns why a task that does not run is not going to be restarted.
    pub fn obstacle(&self, worker: &Worker, assignment: &Assignment) -> Option<Obstacle> {
        if assignment.spec.at_most_one {
            return Some(Obstacle::NeedsLease);
        }
        if lacks_lease(worker, assignment) {
            return Some(Obstacle::MayHaveFailedOver);
        }
        if worker.is_listed() && worker.container(assignment.task).is_none() {
            return Some(Obstacle::NoContainer);
        }

        let container = worker.settled_container(assignment.task)?;
        let ContainerStatus::Ended(_, end) = container else {
            return (!has_run(container)).then_some(Obstacle::NoContainer);
        };

        let attempts = self
            .attempts
            .get(&assignment.task)
            .cloned()
            .unwrap_or_default();
        (!attempts.allows_restart(&assignment.spec.restart, end)).then_some(Obstacle::Policy)
    }
}

impl Attempts {
    fn note_end(&mut self, policy: &RestartPolicy, is_failure: bool, now: BootTime) {
        if self.ended_at.is_some() {
            return;
        }
        self.ended_at = Some(now);

        if self.last_at.is_some_and(|it| it + STABLE_AFTER <= now) {
            self.in_a_row = 0;
        }

        if is_failure && policy.attempts_max.is_some() {
            self.failed_at
                .retain(|it| policy.window.is_zero() || it.until(now) <= policy.window);
            self.failed_at.push(now);
        }
    }

    fn allows_restart(&self, policy: &RestartPolicy, end: &EndReason) -> bool {
        let has_completed = matches!(end, EndReason::Exited(exit) if exit.code == 0);
        let meets_condition = match policy.condition {
            RestartCondition::Never => false,
            RestartCondition::OnFailure => !has_completed,
            RestartCondition::Any => true,
        };

        let has_attempts_left = policy
            .attempts_max
            .is_none_or(|max| self.failed_at.len() <= max as usize);
        meets_condition && has_attempts_left
    }

    fn due_at(&self, policy: &RestartPolicy, end: &EndReason) -> BootTime {
        let delay = policy.delay.filter(|_| is_own_end(end)).unwrap_or_default();
        let after_delay = self.ended_at.unwrap_or_default() + delay;

        let Some(last_at) = self.last_at else {
            return after_delay;
        };
        let interval = backoff::doubled(
            INTERVAL_FIRST,
            INTERVAL_MAX,
            self.in_a_row.saturating_sub(1),
        );
        after_delay.max(last_at + interval)
    }

    fn begin(&mut self, now: BootTime) {
        self.last_at = Some(now);
        self.in_a_row += 1;
        self.ended_at = None;
    }
}

/// Whether an offline node would ever restart the task, and so needs its configs and secrets.
pub fn may_restart(assignment: &Assignment) -> bool {
    let spec = &assignment.spec;
    !spec.at_most_one && spec.restart.condition != RestartCondition::Never
}

fn shut_down(assignment: Assignment) -> Assignment {
    Assignment {
        desired: DesiredState::Shutdown,
        ..assignment
    }
}

fn writes_data(assignment: &Assignment) -> bool {
    !WritableMount::of_task(assignment).is_empty()
}

fn has_run(container: &ContainerStatus) -> bool {
    matches!(
        container,
        ContainerStatus::Running(..) | ContainerStatus::Ended(..)
    )
}

/// Whether the task itself is the cause of its end, and not its node.
fn is_own_end(end: &EndReason) -> bool {
    matches!(end, EndReason::Exited(_) | EndReason::Unhealthy { .. })
}

fn lacks_lease(worker: &Worker, assignment: &Assignment) -> bool {
    worker.lease_status(assignment) != LeaseStatus::MayStart
}

fn waits_for_network_owner(worker: &Worker, assignment: &Assignment) -> bool {
    let Some(owner) = &assignment.network_container else {
        return false;
    };
    worker
        .running()
        .all(|(it, _)| it.container_name() != *owner)
}

fn running_sidecars(worker: &Worker, owner: &Assignment) -> Vec<TaskId> {
    let name = Some(owner.container_name());
    let sidecars = worker
        .running()
        .filter(|(it, _)| it.network_container == name);
    sidecars.map(|(it, _)| it.task).collect()
}
