//! Tests health checks with a real engine. See `docker.rs` for the requirements.

use crate::engine::{TestEngine, UNHEALTHY_IMAGE};
use crate::fake_manager::{Cluster, FakeManager, assignment};
use agent::engine::docker::Docker;
use agent::engine::{ContainerEngine, EngineEvent};
use agent_core::container::{ContainerEventKind, ContainerId, Phase};
use agent_core::health::{Health, StartupHealth, StartupProbes};
use common::TaskId;
use common::container::{
    Access, BindMount, ContainerSpec, HealthCheck, Mount, MountSource, Probe, ProbeCommand,
};
use common::service::TaskSpec;
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Failure, TaskState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const LIMIT: Duration = Duration::from_secs(20);
const SECOND: Duration = Duration::from_secs(1);
/// Longer than any of these tests.
const LONG: Duration = Duration::from_secs(300);

fn command(line: &str) -> Probe {
    Probe {
        test: Some(ProbeCommand::Shell(line.to_owned())),
        ..Probe::default()
    }
}

/// A folder that the test and the container share, so that the test controls the health check.
struct Shared(tempfile::TempDir);

impl Shared {
    fn new() -> Shared {
        Shared(tempfile::tempdir().unwrap())
    }

    fn touch(&self, name: &str) {
        std::fs::write(self.0.path().join(name), "").unwrap();
    }

    fn mounted_in(&self, spec: ContainerSpec) -> ContainerSpec {
        let source = MountSource::Bind(BindMount::of_path(self.0.path().to_str().unwrap()));
        let target = "/host".to_owned();
        ContainerSpec {
            mounts: vec![Mount {
                target,
                access: Access::ReadOnly,
                source,
            }],
            ..spec
        }
    }
}

fn checked(spec: ContainerSpec, probe: Probe) -> ContainerSpec {
    ContainerSpec {
        health: Some(HealthCheck::Enabled(probe)),
        ..spec
    }
}

/// A container that runs longer than any of these tests, and that can be stopped at once.
fn long(engine: &TestEngine) -> ContainerSpec {
    ContainerSpec {
        stop_signal: Some("SIGKILL".to_owned()),
        ..engine.script("sleep 60")
    }
}

fn startup(health: Health) -> StartupHealth {
    match health {
        Health::Starting(startup) => startup,
        other => panic!("{other:?}"),
    }
}

async fn health_in_list(engine: &TestEngine, id: &ContainerId) -> Health {
    let seen = engine.docker.list(engine.owner).await.unwrap();
    match seen.into_iter().find(|it| it.id == *id).unwrap().phase {
        Phase::Running(health) => health,
        other => panic!("{other:?}"),
    }
}

async fn end(engine: &TestEngine, id: &ContainerId) {
    engine.docker.stop(id, None).await.unwrap();
    engine.docker.remove(id).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Docker Engine: run deploy/test"]
async fn events_and_lists_contain_check_results() {
    let engine = TestEngine::open().await;
    let shared = Shared::new();
    let (sender, mut events) = mpsc::channel(64);
    let watching = engine.docker.watch(engine.owner, sender);
    tokio::pin!(watching);
    let scenario = async {
        let probe = Probe {
            interval: Some(SECOND / 5),
            retries: Some(2),
            ..command("[ ! -e /host/sick ] || { echo trying; echo connection refused; exit 1; }")
        };
        let id = engine
            .create(shared.mounted_in(checked(long(&engine), probe)))
            .await;
        let first = startup(engine.docker.start(&id).await.unwrap());
        assert_eq!((first.failures, first.failures_max), (0, 2));
        let mut kinds = Vec::new();
        let unhealthy = Health::Unhealthy {
            detail: "connection refused".to_owned(),
        };
        while kinds.last() != Some(&ContainerEventKind::Checked(unhealthy.clone())) {
            if let Some(EngineEvent::Container(event)) = events.recv().await {
                if event.kind == ContainerEventKind::Checked(Health::Healthy) {
                    assert_eq!(health_in_list(&engine, &id).await, Health::Healthy);
                    shared.touch("sick");
                }
                kinds.push(event.kind);
            }
        }
        assert_eq!(kinds.len(), 3, "{kinds:?}");
        assert_eq!(kinds[1], ContainerEventKind::Checked(Health::Healthy));
        assert_eq!(health_in_list(&engine, &id).await, unhealthy);
        end(&engine, &id).await;
    };
    tokio::select! {
        lost = &mut watching => panic!("{lost}"),
        done = tokio::time::timeout(LIMIT, scenario) => done.unwrap(),
    }
}

/// The engine reports a paused container as unhealthy, without running the check.
#[tokio::test]
#[ignore = "needs Docker Engine: run deploy/test"]
async fn paused_containers_keep_their_health() {
    let engine = TestEngine::open().await;
    let short = Probe {
        interval: Some(SECOND / 5),
        ..command("true")
    };
    let id = engine.create(checked(long(&engine), short)).await;
    engine.docker.start(&id).await.unwrap();
    let until_healthy = async { while health_in_list(&engine, &id).await != Health::Healthy {} };
    tokio::time::timeout(LIMIT, until_healthy).await.unwrap();
    engine.post_to_container(&id, "pause").await;
    assert_eq!(health_in_list(&engine, &id).await, Health::Healthy);
    engine.post_to_container(&id, "unpause").await;
    assert_eq!(health_in_list(&engine, &id).await, Health::Healthy);
    end(&engine, &id).await;
    // Before the first success, and where there is no check.
    let long_interval = Probe {
        interval: Some(LONG),
        ..command("true")
    };
    let id = engine.create(checked(long(&engine), long_interval)).await;
    engine.docker.start(&id).await.unwrap();
    engine.post_to_container(&id, "pause").await;
    startup(health_in_list(&engine, &id).await);
    startup(engine.docker.probe(&id).await.unwrap());
    engine.post_to_container(&id, "unpause").await;
    end(&engine, &id).await;
    let id = engine.create(long(&engine)).await;
    engine.docker.start(&id).await.unwrap();
    engine.post_to_container(&id, "pause").await;
    assert_eq!(health_in_list(&engine, &id).await, Health::Unchecked);
    engine.post_to_container(&id, "unpause").await;
    end(&engine, &id).await;
}

#[tokio::test]
#[ignore = "needs Docker Engine: run deploy/test"]
async fn probes_run_the_health_check() {
    let engine = TestEngine::open().await;
    let shared = Shared::new();
    let probe = Probe {
        interval: Some(LONG),
        ..command("cat /host/healthy")
    };
    let id = engine
        .create(shared.mounted_in(checked(long(&engine), probe)))
        .await;
    let first = startup(engine.docker.start(&id).await.unwrap());
    assert_eq!(
        first.startup_probes,
        StartupProbes::Agent { interval: LONG }
    );
    assert_eq!(health_in_list(&engine, &id).await, Health::Starting(first));
    let second = startup(engine.docker.probe(&id).await.unwrap());
    assert_eq!(
        second.output,
        "cat: can't open '/host/healthy': No such file or directory"
    );
    shared.touch("healthy");
    assert_eq!(engine.docker.probe(&id).await, Ok(Health::Healthy));
    engine.docker.stop(&id, None).await.unwrap();
    // The engine reports a stopped container as unhealthy.
    let third = startup(engine.docker.probe(&id).await.unwrap());
    assert_eq!(third.failures, 0);
    engine.docker.remove(&id).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Docker Engine: run deploy/test"]
async fn failed_probes_have_a_reason() {
    let engine = TestEngine::open().await;
    let exec = |words: &[&str]| {
        let words = words.iter().map(|it| (*it).to_owned()).collect();
        let test = Some(ProbeCommand::Exec(words));
        let interval = Some(LONG);
        Probe {
            test,
            interval,
            timeout: Some(LONG),
            ..Probe::default()
        }
    };
    // Only this case has a short time limit, which the others could reach on a busy machine.
    let too_slow = Probe {
        timeout: Some(SECOND),
        ..exec(&["sleep", "2"])
    };
    let cases = [
        (exec(&["/nothing"]), "/nothing"),
        (too_slow, "no answer within 1 s"),
        (exec(&["sh", "-c", "exit 7"]), "exit code 7"),
        (
            exec(&["sh", "-c", "exec >&- 2>&-; sleep 0.5; exit 7"]),
            "exit code 7",
        ),
    ];
    for (probe, expected) in cases {
        let id = engine.create(checked(long(&engine), probe)).await;
        startup(engine.docker.start(&id).await.unwrap());
        let found = startup(engine.docker.probe(&id).await.unwrap());
        assert!(found.output.contains(expected), "{found:?}");
        end(&engine, &id).await;
    }
}

#[tokio::test]
#[ignore = "needs Docker Engine: run deploy/test"]
async fn the_check_of_the_image_applies_unless_disabled() {
    let engine = TestEngine::open().await;
    let image = ContainerSpec {
        image: UNHEALTHY_IMAGE.parse().unwrap(),
        ..long(&engine)
    };
    let off = ContainerSpec {
        health: Some(HealthCheck::Disabled),
        ..image.clone()
    };
    let id = engine.create(off).await;
    assert_eq!(engine.docker.start(&id).await, Ok(Health::Unchecked));
    assert_eq!(health_in_list(&engine, &id).await, Health::Unchecked);
    end(&engine, &id).await;
    let every = |seconds| StartupProbes::Agent {
        interval: Duration::from_secs(seconds),
    };
    let long_interval = Probe {
        interval: Some(LONG),
        ..Probe::default()
    };
    for (spec, startup_probes) in [
        (image.clone(), every(30)),
        (checked(image, long_interval), every(300)),
    ] {
        let id = engine.create(spec).await;
        assert_eq!(
            startup(engine.docker.start(&id).await.unwrap()).startup_probes,
            startup_probes
        );
        assert_eq!(
            startup(engine.docker.probe(&id).await.unwrap()).output,
            "sick"
        );
        end(&engine, &id).await;
    }
}

fn only(task: TaskId, spec: ContainerSpec) -> AssignmentSet {
    let spec = Arc::new(TaskSpec::of_container(spec));
    let assignment = assignment(1, UNHEALTHY_IMAGE, DesiredState::Running);
    AssignmentSet::Complete(vec![Assignment {
        task,
        spec,
        ..assignment
    }])
}

/// The agent has the same owner in every test, so there must be only one such test.
#[tokio::test]
#[ignore = "needs Docker Engine: run deploy/test"]
async fn the_agent_waits_until_a_task_is_healthy() {
    let cluster = Cluster::new();
    let engine = TestEngine::open().await;
    let shared = Shared::new();
    let mut manager: FakeManager = cluster.manager(1).await;
    let agent = cluster.agent_with(Docker::new(&engine.address), &[&manager]);
    let seed = runtime::clock::seed();
    let [slow, sick, off] = [1, 2, 3].map(|number| TaskId(seed.wrapping_add(number)));
    let rarely_by_engine = Probe {
        interval: Some(LONG),
        start_interval: Some(SECOND / 5),
        ..command("[ -e /host/healthy ] || { echo not yet; exit 1; }")
    };
    let failing = Probe {
        interval: Some(SECOND / 5),
        retries: Some(2),
        ..command("echo connection refused; exit 1")
    };
    manager.receive_hello().await;
    manager
        .assign(only(
            slow,
            shared.mounted_in(checked(long(&engine), rarely_by_engine)),
        ))
        .await;
    let mut message = String::new();
    while message != "health check: no success yet: not yet" {
        message = manager
            .wait_for_state(slow, TaskState::Starting)
            .await
            .message;
    }
    shared.touch("healthy");
    manager.wait_for_state(slow, TaskState::Running).await;
    manager
        .assign(only(sick, checked(long(&engine), failing)))
        .await;
    let failed = manager.wait_for_state(sick, TaskState::Failed).await;
    let detail = "connection refused".to_owned();
    assert_eq!(failed.failure, Some(Failure::Unhealthy { detail }));
    let image = UNHEALTHY_IMAGE.parse().unwrap();
    let health = Some(HealthCheck::Disabled);
    let disabled = ContainerSpec {
        image,
        health,
        ..long(&engine)
    };
    manager.assign(only(off, disabled)).await;
    manager.wait_for_state(off, TaskState::Running).await;
    agent.handle.stop_all(LIMIT).await;
    agent.stop().await;
}
