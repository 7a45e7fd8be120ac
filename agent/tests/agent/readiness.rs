//! Tests the whole agent with tasks that are prepared before their start, and with health checks.

use crate::fake_manager::{Cluster, FakeManager, all_run, assignment, put};
use agent::engine::fake::{Call, Check, FakeEngine, Power};
use common::TaskId;
use common::container::{HealthCheck, Probe};
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Failure, TaskState};
use std::sync::Arc;
use std::time::Duration;

const ONE: TaskId = TaskId(1);
const IMAGE: &str = "web:1";
const SOON: Duration = Duration::from_millis(20);
const LONG: Duration = Duration::from_secs(3_600);

fn count(engine: &FakeEngine, call: Call) -> usize {
    engine.calls().iter().filter(|(it, _)| *it == call).count()
}

fn with_check(task: u64, health: HealthCheck) -> Assignment {
    let mut assignment = assignment(task, IMAGE, DesiredState::Running);
    let mut spec = (*assignment.spec).clone();
    spec.container.health = Some(health);
    assignment.spec = Arc::new(spec);
    assignment
}

/// The engine checks rarely, the agent often.
fn probed_by_agent() -> HealthCheck {
    HealthCheck::Enabled(Probe {
        interval: Some(LONG),
        start_interval: Some(SOON),
        ..Probe::default()
    })
}

fn refused() -> Option<String> {
    Some("connection refused".to_owned())
}

async fn prepare(manager: &mut FakeManager) {
    manager.receive_hello().await;
    manager.assign(all_ready()).await;
    manager.wait_for_state(ONE, TaskState::Ready).await;
}

fn all_ready() -> AssignmentSet {
    AssignmentSet::Complete(vec![assignment(1, IMAGE, DesiredState::Ready)])
}

#[tokio::test]
async fn prepared_tasks_start_on_request() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[IMAGE]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    prepare(&mut manager).await;
    // The agent reports the state again to a new leader, and also after its own restart.
    manager.close_session();
    manager.receive_hello().await;
    manager.wait_for_state(ONE, TaskState::Ready).await;
    agent.stop().await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_ready()).await;
    manager.wait_for_state(ONE, TaskState::Ready).await;
    // And also after a restart of the machine.
    agent.stop().await;
    engine.shut_down();
    engine.set_power(Power::On);
    std::fs::remove_dir_all(cluster.run_dir.path()).unwrap();
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_ready()).await;
    manager.wait_for_state(ONE, TaskState::Ready).await;
    assert_eq!(
        (count(&engine, Call::Create), count(&engine, Call::Start)),
        (1, 0)
    );
    manager.assign(all_run([1], IMAGE)).await;
    manager.wait_for_state(ONE, TaskState::Starting).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    agent.stop().await;
}

#[tokio::test]
async fn prepared_tasks_that_a_user_starts_are_stopped() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[IMAGE]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    prepare(&mut manager).await;
    engine.start_from_outside(ONE);
    let failed = manager.wait_for_state(ONE, TaskState::Failed).await;
    let detail = "another program started the container before the task was due to run".to_owned();
    assert_eq!(failed.failure, Some(Failure::EngineRefused { detail }));
    engine
        .wait_for(|it| it.iter().all(|it| !it.is_running()))
        .await;
    agent.stop().await;
}

#[tokio::test]
async fn a_task_is_running_once_the_engine_reports_it_healthy() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[IMAGE]);
    engine.set_check(
        IMAGE,
        Check {
            interval: SOON,
            failure: None,
        },
    );
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], IMAGE)).await;
    let starting = manager.wait_for_state(ONE, TaskState::Starting).await;
    assert_eq!(starting.failure, None);
    manager.wait_for_state(ONE, TaskState::Running).await;
    engine.set_check(
        IMAGE,
        Check {
            interval: SOON,
            failure: refused(),
        },
    );
    let failed = manager.wait_for_state(ONE, TaskState::Failed).await;
    let detail = "connection refused".to_owned();
    assert_eq!(failed.failure, Some(Failure::Unhealthy { detail }));
    engine
        .wait_for(|it| it.iter().all(|it| !it.is_running()))
        .await;
    assert_eq!(
        (count(&engine, Call::Stop), count(&engine, Call::Probe)),
        (1, 0)
    );
    agent.stop().await;
}

#[tokio::test]
async fn the_agent_probes_when_the_engine_does_not() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[IMAGE]);
    engine.set_check(
        IMAGE,
        Check {
            interval: LONG,
            failure: refused(),
        },
    );
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    let set = || AssignmentSet::Complete(vec![with_check(1, probed_by_agent())]);
    manager.assign(set()).await;
    let message = "health check: no success yet: connection refused";
    wait_for_message(&mut manager, message).await;
    // Also after a restart of the agent.
    agent.stop().await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(set()).await;
    wait_for_message(&mut manager, message).await;
    engine.set_check(
        IMAGE,
        Check {
            interval: LONG,
            failure: None,
        },
    );
    manager.wait_for_state(ONE, TaskState::Running).await;
    let probes = count(&engine, Call::Probe);
    // There must not be another probe of the first task while a second one starts.
    manager
        .assign(put(vec![with_check(2, probed_by_agent())]))
        .await;
    manager.wait_for_state(TaskId(2), TaskState::Running).await;
    assert_eq!(count(&engine, Call::Probe), probes + 1);
    agent.stop().await;
}

async fn wait_for_message(manager: &mut FakeManager, message: &str) {
    loop {
        if manager
            .wait_for_state(ONE, TaskState::Starting)
            .await
            .message
            == message
        {
            return;
        }
    }
}

#[tokio::test]
async fn an_image_s_health_check_can_be_disabled() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[IMAGE]);
    engine.set_check(
        IMAGE,
        Check {
            interval: LONG,
            failure: refused(),
        },
    );
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([], IMAGE)).await;
    manager
        .assign(put(vec![with_check(1, HealthCheck::Disabled)]))
        .await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    agent.stop().await;
}
