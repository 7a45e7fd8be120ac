//! Randomized test: a simulated engine fails, loses answers and is changed by other programs. Every
//! run is reproducible by its seed.

use agent_core::container::{
    ContainerEvent, ContainerEventKind, ContainerId, Exit, ListedContainer, Operation,
    OperationFailure, Outcome, Phase,
};
use agent_core::health::{Health, Probe, StartupHealth, StartupProbes};
use agent_core::reports::TaskReport;
use agent_core::worker::{Action, AgentStart, Input, Worker};
use common::task::assignment::AssignmentSet;
use common::task::{DesiredState, Failure, TaskState};
use common::{IdGen, TaskId};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

const TASKS: u64 = 4;
const STEPS: usize = 120;
const SEEDS: u64 = 3_000;

struct World {
    random: IdGen,
    worker: Worker,
    containers: BTreeMap<TaskId, Phase>,
    operations: BTreeMap<TaskId, Operation>,
    events: VecDeque<ContainerEvent>,
    desired: BTreeMap<TaskId, DesiredState>,
    /// Tasks that were assigned once: a removed task is never assigned again.
    assigned: BTreeSet<TaskId>,
    reported: BTreeMap<TaskId, TaskState>,
    created: BTreeSet<TaskId>,
    /// Tasks that passed their health check or have none.
    healthy: BTreeSet<TaskId>,
    probes: BTreeMap<TaskId, Probe>,
    has_assignments: bool,
    listing: Option<Vec<ListedContainer>>,
}

impl World {
    fn new(seed: u64) -> World {
        World {
            random: IdGen::from_seed(seed),
            worker: Worker::new(if seed.is_multiple_of(2) {
                AgentStart::FirstSinceBoot
            } else {
                AgentStart::Restart
            }),
            containers: BTreeMap::new(),
            operations: BTreeMap::new(),
            events: VecDeque::new(),
            desired: BTreeMap::new(),
            assigned: BTreeSet::new(),
            reported: BTreeMap::new(),
            created: BTreeSet::new(),
            healthy: BTreeSet::new(),
            probes: BTreeMap::new(),
            has_assignments: false,
            listing: None,
        }
    }

    fn random_task(&mut self) -> TaskId {
        TaskId(1 + self.random.below(TASKS))
    }

    fn handle(&mut self, input: Input) {
        let actions = self.worker.handle(input.clone());
        let again = self.worker.handle(input.clone());
        assert!(again.is_empty(), "{input:?} repeated: {again:?}");
        for action in actions {
            match action {
                Action::Begin { task, operation } => self.begin(task, operation),
                Action::Report(report) => self.report(report),
                Action::Probe(probe) => self.begin_probe(probe),
                Action::List
                | Action::ListLater
                | Action::WaitForPort { .. }
                | Action::WatchPorts { .. } => {}
            }
        }
    }

    fn begin(&mut self, task: TaskId, operation: Operation) {
        match &operation {
            Operation::Create(_) => {
                assert!(!self.created.contains(&task), "{task} is created twice");
            }
            Operation::Stop(_) | Operation::StopQuickly(_) | Operation::Remove(_) => {
                assert!(
                    self.has_assignments || self.reported.contains_key(&task),
                    "{task} changed before the first assignments"
                );
            }
            Operation::Restart(_) => panic!("the worker restarts no task by itself"),
            Operation::Start(_) => {
                assert_ne!(
                    self.desired.get(&task),
                    Some(&DesiredState::Ready),
                    "{task} started too early"
                );
            }
            Operation::Pull(_) => {}
        }
        let before = self.operations.insert(task, operation);
        // A task may be dropped while its image is being pulled.
        assert_matches!(
            before,
            None | Some(Operation::Pull(_)),
            "two operations on {task}"
        );
    }

    fn begin_probe(&mut self, probe: Probe) {
        let task = probe.task;
        assert_eq!(
            self.desired.get(&task),
            Some(&DesiredState::Running),
            "{task} probed needlessly"
        );
        assert!(
            self.reported.get(&task) < Some(&TaskState::Running),
            "{task} probed needlessly"
        );
        assert_eq!(
            self.probes.insert(task, probe),
            None,
            "two probes of {task}"
        );
    }

    fn report(&mut self, report: TaskReport) {
        let state = report.observation.state;
        let is_early = state == TaskState::Running && !self.healthy.contains(&report.task);
        assert!(
            !is_early,
            "{} is reported as running before it is healthy",
            report.task
        );
        if let Some(Failure::Unhealthy { .. }) = report.observation.failure {
            let desired = self.desired.get(&report.task);
            assert_eq!(
                desired,
                Some(&DesiredState::Running),
                "a task that is stopped on request has not failed"
            );
        }
        let before = self.reported.insert(report.task, state);
        let has_new_message = before == Some(state) && !report.observation.message.is_empty();
        assert!(
            before < Some(state) || has_new_message,
            "{before:?} then {state}"
        );
        assert!(
            before.is_none_or(|it| !it.is_terminal()),
            "{before:?} then {state}"
        );
    }

    fn push_event(&mut self, task: TaskId, kind: ContainerEventKind) {
        self.events.push_back(ContainerEvent {
            task,
            id: crate::worker_script::container(task),
            kind,
        });
    }

    fn step(&mut self) {
        match self.random.below(14) {
            0 => self.assign_all(),
            1 => self.change_assignment(),
            2..=5 => self.finish_operation(),
            6 => self.change_externally(),
            7 | 8 => self.deliver(),
            9 => {
                self.handle(Input::EngineLost);
                // Pending events are lost, and so is a listing in progress.
                self.events.clear();
                self.listing = None;
            }
            10 => self.run_health_check(),
            11 => self.finish_probe(),
            12 if self.listing.is_none() => {
                self.handle(Input::ListingBegun);
                self.listing = Some(self.seen());
            }
            _ => self.listed(),
        }
    }

    fn seen(&self) -> Vec<ListedContainer> {
        let seen = self.containers.iter();
        seen.map(|(task, phase)| ListedContainer {
            task: *task,
            id: crate::worker_script::container(*task),
            phase: phase.clone(),
        })
        .collect()
    }

    fn listed(&mut self) {
        if let Some(seen) = self.listing.take() {
            self.handle(Input::Listed(seen));
        }
    }

    fn deliver(&mut self) {
        if let Some(event) = self.events.pop_front() {
            self.handle(Input::Container(event));
        }
    }

    fn assign_all(&mut self) {
        self.has_assignments = true;
        let put = self
            .desired
            .iter()
            .map(|(task, it)| crate::worker_script::assignment(*task, *it))
            .collect();
        self.handle(Input::Assignments(AssignmentSet::Complete(put)));
    }

    fn change_assignment(&mut self) {
        if !self.has_assignments {
            return;
        }
        let task = self.random_task();
        let desired = match self.desired.get(&task) {
            None if self.assigned.contains(&task) => return,
            None if self.random.below(3) == 0 => Some(DesiredState::Ready),
            None => Some(DesiredState::Running),
            Some(DesiredState::Ready) if self.random.below(2) == 0 => Some(DesiredState::Running),
            Some(DesiredState::Ready | DesiredState::Running) => Some(DesiredState::Shutdown),
            Some(DesiredState::Shutdown) if self.random.below(2) == 0 => Some(DesiredState::Remove),
            Some(DesiredState::Shutdown | DesiredState::Remove) => None,
        };
        match desired {
            Some(desired) => self.desired.insert(task, desired),
            None => self.desired.remove(&task),
        };
        self.assigned.insert(task);
        let put = desired
            .map(|it| crate::worker_script::assignment(task, it))
            .into_iter()
            .collect();
        let remove = if desired.is_none() {
            vec![task]
        } else {
            Vec::new()
        };
        self.handle(Input::Assignments(AssignmentSet::Changes { put, remove }));
    }

    fn finish_operation(&mut self) {
        let task = self.random_task();
        let Some(operation) = self.operations.remove(&task) else {
            return;
        };
        let result = self.random.below(10);
        // The operation may succeed although its answer is lost.
        let is_done = result != 0;
        let outcome = self.carry_out(task, operation, is_done);
        let outcome = if result <= 1 {
            lose_answer(outcome)
        } else {
            outcome
        };
        self.handle(Input::Finished { task, outcome });
    }

    fn carry_out(&mut self, task: TaskId, operation: Operation, is_done: bool) -> Outcome {
        let gone = || OperationFailure::NoSuchContainer;
        let phase = self.containers.get(&task).cloned();
        match operation {
            Operation::Pull(_) => Outcome::Pulled(Ok(())),
            Operation::Create(_) if phase.is_some() => {
                Outcome::Created(Err(OperationFailure::NameTaken))
            }
            Operation::Create(_) if self.random.below(4) == 0 => {
                Outcome::Created(Err(OperationFailure::ImageMissing))
            }
            Operation::Create(_) => {
                if is_done {
                    self.containers.insert(task, Phase::Created);
                    self.created.insert(task);
                }
                Outcome::Created(Ok(crate::worker_script::container(task)))
            }
            Operation::Start(_) if phase.is_none() => Outcome::Started(Err(gone())),
            Operation::Start(_) | Operation::Restart(_) => {
                let health = match phase {
                    Some(Phase::Running(health)) => health,
                    Some(
                        Phase::Created
                        | Phase::Starting
                        | Phase::Exited(_)
                        | Phase::KilledByWatchdog,
                    )
                    | None => self.random_health(),
                };
                if is_done {
                    self.start(task, health.clone());
                }
                Outcome::Started(Ok(health))
            }
            Operation::Stop(_) | Operation::StopQuickly(_) if phase.is_none() => {
                Outcome::Stopped(Err(gone()))
            }
            Operation::Stop(_) | Operation::StopQuickly(_) => {
                if is_done && phase.is_some_and(|it| it.is_running()) {
                    self.die(task, 143);
                }
                Outcome::Stopped(Ok(()))
            }
            Operation::Remove(_) if phase.is_none() => Outcome::Removed(Err(gone())),
            Operation::Remove(ContainerId(_)) => {
                if is_done {
                    self.remove(task);
                }
                Outcome::Removed(Ok(()))
            }
        }
    }

    fn random_health(&mut self) -> Health {
        let startup_probes = match self.random.below(3) {
            0 => return Health::Unchecked,
            1 => StartupProbes::Engine,
            _ => StartupProbes::Agent {
                interval: Duration::from_secs(30),
            },
        };
        Health::Starting(StartupHealth {
            startup_probes,
            ..crate::worker_script::startup_health(0, "")
        })
    }

    fn start(&mut self, task: TaskId, health: Health) {
        if health == Health::Unchecked {
            self.healthy.insert(task);
        }
        self.containers.insert(task, Phase::Running(health.clone()));
        self.push_event(task, ContainerEventKind::Started(health));
    }

    /// The engine's own check.
    fn run_health_check(&mut self) {
        let task = self.random_task();
        let Some(Phase::Running(before)) = self.containers.get(&task).cloned() else {
            return;
        };
        let unhealthy = Health::Unhealthy {
            detail: "refused".to_owned(),
        };
        let after = match (before, self.random.below(4)) {
            (Health::Unchecked, _) | (_, 0) => return,
            (Health::Starting(startup), 1) => {
                // The engine sends no event for failures below the limit.
                let startup = StartupHealth {
                    failures: 1,
                    output: "refused".to_owned(),
                    ..startup
                };
                self.containers
                    .insert(task, Phase::Running(Health::Starting(startup)));
                return;
            }
            (Health::Healthy | Health::Starting(_), 2) => unhealthy,
            (Health::Starting(_) | Health::Healthy | Health::Unhealthy { .. }, _) => {
                Health::Healthy
            }
        };
        if after == Health::Healthy {
            self.healthy.insert(task);
        }
        self.containers.insert(task, Phase::Running(after.clone()));
        self.push_event(task, ContainerEventKind::Checked(after));
    }

    /// A probe of the agent ends, possibly after the state has changed.
    fn finish_probe(&mut self) {
        let task = self.random_task();
        let Some(Probe { number, .. }) = self.probes.remove(&task) else {
            return;
        };
        let unreachable = OperationFailure::EngineUnreachable {
            detail: String::new(),
        };
        let found = match (self.containers.get(&task), self.random.below(3)) {
            (Some(Phase::Running(Health::Starting(_))), 0) => {
                self.healthy.insert(task);
                Ok(Health::Healthy)
            }
            (Some(Phase::Running(health)), 0 | 1) => Ok(health.clone()),
            (Some(_) | None, _) => Err(unreachable),
        };
        self.handle(Input::Probed {
            task,
            number,
            found,
        });
    }

    fn die(&mut self, task: TaskId, code: i64) {
        let exit = Exit {
            code,
            out_of_memory: false,
        };
        self.containers.insert(task, Phase::Exited(exit));
        self.push_event(task, ContainerEventKind::Died(exit));
    }

    fn remove(&mut self, task: TaskId) {
        self.containers.remove(&task);
        self.created.remove(&task);
        self.push_event(task, ContainerEventKind::Removed);
    }

    fn change_externally(&mut self) {
        let task = self.random_task();
        match (self.containers.get(&task).cloned(), self.random.below(3)) {
            (Some(Phase::Running(_)), 0 | 1) => {
                let code = self.random.below(2).cast_signed();
                self.die(task, code);
            }
            (Some(Phase::Exited(_)), 0) | (Some(Phase::Created), 2) => {
                let health = self.random_health();
                self.start(task, health);
            }
            (Some(Phase::Exited(_) | Phase::Created), 1) => self.remove(task),
            _ => {}
        }
    }

    /// From now on there are no more failures.
    fn settle(&mut self) {
        for _ in 0..20 {
            while !self.events.is_empty() {
                self.deliver();
            }
            self.handle(Input::ListingBegun);
            let seen = self.seen();
            self.handle(Input::Listed(seen));
            self.assign_all();
            while let Some((task, operation)) = self.operations.pop_first() {
                let outcome = self.carry_out(task, operation, true);
                self.handle(Input::Finished { task, outcome });
            }
        }
        for task in (1..=TASKS).map(TaskId) {
            let phase = self.containers.get(&task);
            let runs = phase.is_some_and(Phase::is_running);
            let ended = self.reported.get(&task).is_some_and(|it| it.is_terminal());
            match self.desired.get(&task) {
                Some(DesiredState::Ready) if !ended => assert_eq!(phase, Some(&Phase::Created)),
                Some(DesiredState::Running) if !ended => self.runs_or_is_probed(task, phase),
                Some(DesiredState::Ready | DesiredState::Running | DesiredState::Shutdown) => {
                    assert!(ended && !runs);
                }
                Some(DesiredState::Remove) => assert!(phase.is_none() && ended),
                None => assert_eq!(phase, None),
            }
        }
    }

    /// If the engine checks rarely, the agent probes.
    fn runs_or_is_probed(&self, task: TaskId, phase: Option<&Phase>) {
        let Some(Phase::Running(health)) = phase else {
            panic!("{phase:?}")
        };
        let runs = self.reported.get(&task) == Some(&TaskState::Running);
        match health {
            Health::Unchecked | Health::Healthy => assert!(runs),
            Health::Starting(startup) => {
                let is_probed = self.probes.contains_key(&task);
                assert!(runs || is_probed || startup.startup_probes == StartupProbes::Engine);
            }
            Health::Unhealthy { .. } => panic!("{task} keeps running although it is unhealthy"),
        }
    }
}

fn lose_answer(outcome: Outcome) -> Outcome {
    let unreachable = OperationFailure::EngineUnreachable {
        detail: String::new(),
    };
    match outcome {
        Outcome::Pulled(_) => Outcome::Pulled(Err(unreachable)),
        Outcome::Created(_) => Outcome::Created(Err(unreachable)),
        Outcome::Started(_) => Outcome::Started(Err(unreachable)),
        Outcome::Stopped(_) => Outcome::Stopped(Err(unreachable)),
        Outcome::Removed(_) => Outcome::Removed(Err(unreachable)),
    }
}

#[test]
fn tasks_reach_their_desired_state() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            (0..STEPS).for_each(|_| world.step());
            world.settle();
        }));
        assert!(run.is_ok(), "seed {seed}");
    }
}
