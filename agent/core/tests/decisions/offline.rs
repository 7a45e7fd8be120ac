//! What a node restarts while it has no leader, and when.

use crate::worker_script::{assignment, container};
use agent_core::container::{
    ContainerEvent, ContainerEventKind, Exit, ListedContainer, Operation, OperationFailure,
    Outcome, Phase,
};
use agent_core::health::Health;
use agent_core::lease::BootTime;
use agent_core::offline::OfflineRestarts;
use agent_core::worker::{Action, AgentStart, Input, Worker};
use common::container::{Access, BindMount, Mount, MountSource};
use common::service::{RestartCondition, TaskSpec};
use common::task::assignment::{Assignment, AssignmentSet, SlotTask};
use common::task::{DesiredState, Failure, Slot, TaskState};
use common::{TaskId, Timestamp};
use std::sync::Arc;
use std::time::Duration;

/// A node that has just booted, with an engine that answers at once.
struct Node {
    worker: Worker,
    restarts: OfflineRestarts,
    second: u64,
    /// The engine refuses all restarts for this reason.
    refusal: Option<OperationFailure>,
    operations: Vec<String>,
}

fn task(number: u64, edit: impl FnOnce(&mut TaskSpec)) -> Assignment {
    let mut assignment = assignment(TaskId(number), DesiredState::Running);
    edit(Arc::make_mut(&mut assignment.spec));
    assignment
}

fn database() -> Assignment {
    task(1, |it| {
        it.container.mounts.push(Mount {
            target: "/data".to_owned(),
            access: Access::ReadWrite,
            source: MountSource::Bind(BindMount::of_path("/srv/db".to_owned())),
        });
    })
}

fn exit(code: i64) -> Exit {
    Exit {
        code,
        out_of_memory: false,
    }
}

impl Node {
    fn boot(tasks: Vec<Assignment>) -> Node {
        let exited = |it: &Assignment| ListedContainer {
            task: it.task,
            id: container(it.task),
            phase: Phase::Exited(exit(0)),
        };
        let mut worker = Worker::new(AgentStart::FirstSinceBoot);
        worker.handle(Input::Listed(tasks.iter().map(exited).collect()));

        let mut restarts = OfflineRestarts::new(Vec::new(), BootTime(0));
        restarts.assign(&AssignmentSet::Complete(tasks));

        Node {
            worker,
            restarts,
            second: 0,
            refusal: None,
            operations: Vec::new(),
        }
    }

    /// Returns the operations since the last call, each with its second.
    fn run_for(&mut self, seconds: u64) -> String {
        for _ in 0..seconds {
            self.second += 1;
            let now = BootTime(0) + Duration::from_secs(self.second);
            for input in self.restarts.poll(&self.worker, now) {
                self.handle(input);
            }
        }
        std::mem::take(&mut self.operations).join(", ")
    }

    fn handle(&mut self, input: Input) {
        for action in self.worker.handle(input) {
            let Action::Begin { task, operation } = action else {
                continue;
            };

            let started = self.refusal.clone().map_or(Ok(Health::Unchecked), Err);
            let has_restarted = matches!(operation, Operation::Restart(_)) && started.is_ok();
            let (verb, outcome) = match operation {
                Operation::Restart(_) => ("restart", Outcome::Started(started)),
                Operation::Stop(_) => ("stop", Outcome::Stopped(Ok(()))),
                other => panic!("{other:?} needs a leader"),
            };

            self.operations
                .push(format!("{verb} {} at {}", task.0, self.second));
            self.handle(Input::Finished { task, outcome });

            if has_restarted {
                self.event(task, ContainerEventKind::Started(Health::Unchecked));
            }
        }
    }

    fn exit(&mut self, number: u64, code: i64) {
        self.event(TaskId(number), ContainerEventKind::Died(exit(code)));
    }

    fn event(&mut self, task: TaskId, kind: ContainerEventKind) {
        self.handle(Input::Container(ContainerEvent {
            task,
            id: container(task),
            kind,
        }));
    }
}

#[test]
fn a_reboot_restarts_all_that_needs_no_leader() {
    let mut node = Node::boot(vec![
        task(1, |_| {}),
        task(2, |it| it.restart.condition = RestartCondition::OnFailure),
        task(3, |it| it.restart.condition = RestartCondition::Never),
        task(4, |it| it.at_most_one = true),
        Assignment {
            is_job: true,
            ..task(5, |_| {})
        },
        assignment(TaskId(6), DesiredState::Shutdown),
    ]);
    assert_eq!(node.run_for(100), "restart 1 at 10, restart 2 at 10");

    node.exit(1, 0);
    node.exit(2, 0);
    assert_eq!(node.run_for(100), "restart 1 at 101");
}

#[test]
fn a_leader_finds_the_task_running_and_takes_over() {
    let mut node = Node::boot(vec![task(1, |_| {})]);
    node.run_for(20);

    node.restarts.leader_answered();
    node.handle(Input::Assignments(AssignmentSet::Complete(vec![task(
        1,
        |_| {},
    )])));
    let states: Vec<_> = node
        .worker
        .task_reports()
        .map(|it| it.observation.state)
        .collect();
    assert_eq!(states, [TaskState::Running]);

    node.exit(1, 1);
    assert_eq!(node.run_for(100), "");
}

#[test]
fn the_delay_and_the_attempts_of_the_policy_hold() {
    let mut node = Node::boot(vec![task(1, |it| {
        it.restart.delay = Some(Duration::from_secs(7));
        it.restart.attempts_max = Some(2);
    })]);

    for expected in ["restart 1 at 10", "restart 1 at 28", "restart 1 at 48", ""] {
        assert_eq!(node.run_for(20), expected);
        node.exit(1, 1);
    }
}

#[test]
fn a_refused_restart_is_repeated_less_and_less_often() {
    let mut node = Node::boot(vec![task(1, |it| it.restart.attempts_max = Some(1))]);
    node.refusal = Some(OperationFailure::BindSourceMissing {
        path: "/mnt/usb/db".to_owned(),
    });

    let seconds = node.run_for(110).replace("restart 1 at ", "");
    assert_eq!(seconds, "10, 11, 13, 17, 25, 41, 71, 101");

    let failures: Vec<_> = node
        .worker
        .task_reports()
        .map(|it| it.observation.failure)
        .collect();
    assert_eq!(failures, [Some(Failure::MachineRestarted)]);
}

#[test]
fn a_sidecar_restarts_with_the_task_whose_network_it_has() {
    let owner = task(1, |_| {});
    let sidecar = Assignment {
        network_container: Some(owner.container_name()),
        ..task(2, |_| {})
    };
    let mut node = Node::boot(vec![owner, sidecar]);
    assert_eq!(node.run_for(20), "restart 1 at 10, restart 2 at 11");

    node.exit(1, 1);
    assert_eq!(
        node.run_for(20),
        "stop 2 at 21, restart 1 at 22, restart 2 at 23"
    );
}

#[test]
fn only_a_task_with_data_gives_way_and_only_to_a_newer_one_in_its_slot() {
    let database = database();
    let same_age = database.slot_task();
    let newer = SlotTask {
        created_at: Timestamp(1),
        ..same_age
    };
    let other_slot = SlotTask {
        slot: Slot::Replica(2),
        ..newer
    };

    let mut node = Node::boot(vec![database, task(2, |_| {})]);
    assert_eq!(node.restarts.give_way(&[same_age, other_slot]).len(), 0);
    assert_eq!(node.restarts.give_way(&[newer]).len(), 1);
    assert_eq!(node.run_for(100), "restart 2 at 10");
}

#[test]
fn a_clone_stops_what_it_has_restarted_and_forgets_its_tasks() {
    let mut node = Node::boot(vec![task(1, |_| {})]);
    node.run_for(20);

    let put = node.restarts.give_up_all(&node.worker);
    let remove = Vec::new();
    node.handle(Input::Assignments(AssignmentSet::Changes { put, remove }));

    assert_eq!(node.run_for(100), "stop 1 at 20");
    assert_eq!(node.restarts.tasks().count(), 0);
}

#[test]
fn a_late_end_of_the_previous_run_does_not_end_a_restart() {
    let task_id = TaskId(1);
    let mut node = Node::boot(vec![task(1, |_| {})]);
    node.run_for(10);
    node.exit(1, 137);

    node.worker.handle(Input::Restart(task_id));
    node.exit(1, 137);
    node.handle(Input::Finished {
        task: task_id,
        outcome: Outcome::Started(Ok(Health::Unchecked)),
    });
    assert!(node.worker.is_running(task_id));

    // The engine's answer has overtaken this event.
    node.exit(1, 137);
    assert!(node.worker.is_running(task_id));

    node.event(task_id, ContainerEventKind::Started(Health::Unchecked));
    node.exit(1, 1);
    assert!(!node.worker.is_running(task_id));
}

#[test]
fn a_replacement_waits_until_a_restarted_task_has_stopped() {
    let old = TaskId(1);
    let new = TaskId(2);
    let mut node = Node::boot(vec![task(1, |_| {})]);
    assert_eq!(node.run_for(10), "restart 1 at 10");

    let starts = |actions: Vec<Action>| {
        let is_start = |it: &Action| {
            matches!(
                it,
                Action::Begin {
                    operation: Operation::Start(_),
                    ..
                }
            )
        };
        actions.iter().any(is_start)
    };
    let finished = |task, outcome| Input::Finished { task, outcome };

    let assignments = vec![assignment(old, DesiredState::Shutdown), task(2, |_| {})];
    node.worker
        .handle(Input::Assignments(AssignmentSet::Complete(assignments)));

    let created = finished(new, Outcome::Created(Ok(container(new))));
    assert!(!starts(node.worker.handle(created)));

    let stopped = finished(old, Outcome::Stopped(Ok(())));
    assert!(starts(node.worker.handle(stopped)));
}
