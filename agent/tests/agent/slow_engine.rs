//! Tests the whole agent with an engine that is slow, but not dead. The time is paused, so minutes
//! pass in a moment.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the tests ignore most messages"
)]

use crate::fake_manager::{Cluster, FakeManager, Received, TestAgent, all_run, assignment, put};
use agent::engine::fake::{Call, Delays, FakeEngine, Power, Speed};
use common::TaskId;
use common::task::{DesiredState, TaskState};
use proto::v1;
use proto::v1::manager_message::Of;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::Instant;

const IMAGE: &str = "web:1";
const TASKS: RangeInclusive<u64> = 1..=6;
const WAIT_LIMIT: Duration = Duration::from_secs(3_600);
/// A paused clock jumps to the next timer even while a message is in a socket. With a timer this
/// often, a jump is too short to end a session.
const TICK: Duration = Duration::from_millis(25);

/// An agent, and what its manager has received.
struct Node {
    manager: FakeManager,
    agent: TestAgent,
    states: BTreeMap<u64, TaskState>,
    heartbeat: v1::Heartbeat,
    was_overloaded: bool,
    engine_failures: BTreeSet<String>,
    _cluster: Cluster,
}

impl Node {
    async fn start(engine: &FakeEngine) -> Node {
        let cluster = Cluster::new();
        let ticks = async {
            loop {
                tokio::time::sleep(TICK).await;
            }
        };
        Scope::root("test").spawn_until_cancelled("ticks", OnFailure::Log, ticks);

        let mut manager = cluster.manager(1).await;
        let agent = cluster.agent(engine, &[&manager]);
        manager.receive_hello().await;

        // Fewer heartbeats make the tests faster.
        let welcome = v1::Welcome {
            node_name: "rasp".to_owned(),
            heartbeat_period_millis: 2_000,
            ..Default::default()
        };
        manager.send(Of::Welcome(welcome)).await;

        Node {
            manager,
            agent,
            states: BTreeMap::new(),
            heartbeat: v1::Heartbeat::default(),
            was_overloaded: false,
            engine_failures: BTreeSet::new(),
            _cluster: cluster,
        }
    }

    /// Fails as soon as a task does.
    async fn wait_until(&mut self, what: &str, is_reached: impl Fn(&Node) -> bool) {
        let begin = Instant::now();
        while !is_reached(self) {
            assert!(begin.elapsed() < WAIT_LIMIT, "{what}: {:?}", self.states);
            match self.manager.receive("any message", Some).await {
                Received::Reports(reports) => {
                    for (task, observed) in reports {
                        assert_eq!(observed.failure, None, "task {task}");
                        self.states.insert(task.0, observed.state);
                    }
                }
                Received::Heartbeat(heartbeat) => {
                    self.was_overloaded |= heartbeat.overload.is_some();
                    if !heartbeat.engine_failure.is_empty() {
                        self.engine_failures
                            .insert(heartbeat.engine_failure.clone());
                    }
                    self.heartbeat = heartbeat;
                }
                Received::Closed => panic!("the session has ended"),
                _ => {}
            }
        }
    }

    async fn wait_for_state(&mut self, tasks: RangeInclusive<u64>, state: TaskState) {
        let has_state = |node: &Node| tasks.clone().all(|it| node.states.get(&it) == Some(&state));
        self.wait_until(state.as_str(), has_state).await;
    }

    async fn desire(&self, tasks: RangeInclusive<u64>, desired: DesiredState) {
        let assignments = tasks.map(|it| assignment(it, IMAGE, desired));
        self.manager.assign(put(assignments.collect())).await;
    }
}

/// Starts, stops and removes six tasks. None may fail, and the engine may never count as failed.
async fn run_tasks_at(speed: Speed) -> FakeEngine {
    let engine = FakeEngine::with_images(&[IMAGE]);
    engine.set_speed(speed);
    let mut node = Node::start(&engine).await;

    node.manager.assign(all_run(TASKS, IMAGE)).await;
    node.wait_for_state(TASKS, TaskState::Running).await;
    let running: Vec<u64> = engine.running().iter().map(|it| it.task.0).collect();
    assert_eq!(BTreeSet::from_iter(running), BTreeSet::from_iter(TASKS));
    assert_eq!(engine.containers().len(), TASKS.count());

    node.desire(TASKS, DesiredState::Shutdown).await;
    node.wait_for_state(TASKS, TaskState::Shutdown).await;
    assert_eq!(engine.running(), []);

    node.manager.assign(all_run([], IMAGE)).await;
    node.wait_until("no container is left", |_| engine.containers().is_empty())
        .await;
    assert!(node.was_overloaded);

    engine.set_speed(Speed::Quick);
    node.wait_until("the overload ends", |it| it.heartbeat.overload.is_none())
        .await;
    assert_eq!(node.engine_failures, BTreeSet::new());

    node.agent.stop().await;
    engine
}

#[tokio::test(start_paused = true)]
async fn a_slow_engine_is_overloaded_and_gets_each_call_once() {
    let engine = run_tasks_at(Speed::Slow).await;

    let calls = engine.calls();
    for call in [Call::Create, Call::Start, Call::Stop, Call::Remove] {
        let count = calls.iter().filter(|(it, _)| *it == call).count();
        assert_eq!(count, TASKS.count(), "{call:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_finish_after_they_were_given_up_are_adopted() {
    // No call is answered within the first limit, and some are within the second.
    for seconds in [1, 10] {
        run_tasks_at(Speed::SlowerThanLimit(Duration::from_secs(seconds))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_starts_are_reported_and_leave_running_tasks_alone() {
    let engine = FakeEngine::with_images(&[IMAGE]);
    let mut node = Node::start(&engine).await;
    node.manager.assign(all_run([1], IMAGE)).await;
    node.wait_for_state(1..=1, TaskState::Running).await;

    engine.set_delays(Delays {
        start: 100 * WAIT_LIMIT,
        ..Delays::default()
    });
    node.desire(2..=20, DesiredState::Running).await;
    let hangs_for_minutes = |node: &Node| {
        let overload = node.heartbeat.overload.as_ref();
        overload.is_some_and(|it| it.detail.contains("180 s or more to start a container"))
    };
    node.wait_until("the starts hang", hangs_for_minutes).await;
    let overload = node.heartbeat.overload.clone().unwrap();
    assert_eq!(overload.delayed_tasks, Vec::from_iter(2..=20));

    // The tasks in the queue can start elsewhere at once.
    node.desire(2..=20, DesiredState::Shutdown).await;
    node.wait_for_state(10..=20, TaskState::Shutdown).await;
    assert!(engine.containers().iter().all(|it| it.task < TaskId(10)));

    assert_eq!(node.states[&1], TaskState::Running);
    assert_eq!(node.engine_failures, BTreeSet::new());
    node.agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_engine_can_still_fail() {
    let cases = [
        (Power::Off, "is not running"),
        (Power::Hanging, "no answer within 60 s"),
    ];
    for (power, expected) in cases {
        let engine = FakeEngine::with_images(&[IMAGE]);
        engine.set_speed(Speed::Slow);
        let mut node = Node::start(&engine).await;
        node.manager.assign(all_run([1], IMAGE)).await;
        node.wait_for_state(1..=1, TaskState::Running).await;

        engine.set_power(power);
        node.wait_until("the engine fails", |it| !it.engine_failures.is_empty())
            .await;
        let failure = &node.heartbeat.engine_failure;
        assert!(failure.contains(expected), "{failure}");
        node.agent.stop().await;
    }
}
