//! Tests the whole agent with a fake manager, over real connections, and a fake engine.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the fake manager ignores all messages but the expected one"
)]

use crate::fake_manager::{
    Cluster, FakeManager, ManagerBehaviour, Received, all_run, assignment, complete, put,
    sent_secret, with_config,
};
use agent::agent::DisconnectReason;
use agent::engine::fake::{Behaviour, Call, Delays, FakeEngine, Power, Registry};
use agent_core::container::{Exit, OperationFailure};
use common::TaskId;
use common::container::{Access, BindMount, Mount, MountSource, VolumeMount};
use common::task::{DesiredState, Failure, TaskState};
use proto::v1;
use proto::v1::frame;
use proto::v1::manager_message::Of;
use proto::v1::open_stream::Request;
use std::time::Duration;

const ONE: TaskId = TaskId(1);
const TWO: TaskId = TaskId(2);
/// Much longer than the agent needs.
const LIMIT: Duration = Duration::from_secs(15);
const LONG: Duration = Duration::from_secs(3_600);

fn count(engine: &FakeEngine, call: Call) -> usize {
    engine.calls().iter().filter(|(it, _)| *it == call).count()
}

#[tokio::test]
async fn a_task_is_created_stopped_and_removed() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["redis:7"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    let hello = manager.receive_hello().await;
    assert_eq!(hello.address, "127.0.0.1:7373");
    manager.assign(all_run([1], "redis:7")).await;
    for state in [TaskState::Accepted, TaskState::Starting, TaskState::Running] {
        manager.wait_for_state(ONE, state).await;
    }
    assert_eq!(engine.running().len(), 1);
    manager
        .assign(put(vec![assignment(1, "redis:7", DesiredState::Shutdown)]))
        .await;
    assert_eq!(
        manager
            .wait_for_state(ONE, TaskState::Shutdown)
            .await
            .failure,
        None
    );
    assert_eq!((engine.running().len(), engine.containers().len()), (0, 1));
    manager.assign(all_run([], "redis:7")).await;
    engine.wait_for(<[_]>::is_empty).await;
    agent.stop().await;
}

#[tokio::test]
async fn exited_tasks_are_reported_and_not_restarted() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["job:1", "web:1"]);
    let after = Duration::from_millis(50);
    engine.set_behaviour(
        "job:1",
        Behaviour::Ends {
            after,
            exit_code: 0,
        },
    );
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "job:1")).await;
    manager.wait_for_state(ONE, TaskState::Complete).await;
    manager
        .assign(put(vec![assignment(2, "web:1", DesiredState::Running)]))
        .await;
    manager.wait_for_state(TWO, TaskState::Running).await;
    engine.crash(
        TWO,
        Exit {
            code: 3,
            out_of_memory: false,
        },
    );
    let failed = manager.wait_for_state(TWO, TaskState::Failed).await;
    assert_eq!(
        failed.failure,
        Some(Failure::Exited {
            code: 3,
            out_of_memory: false
        })
    );
    assert_eq!(count(&engine, Call::Create), 2);
    agent.stop().await;
}

#[tokio::test]
async fn a_hanging_registry_delays_no_other_tasks() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    for image in ["far:1", "far:2", "far:3", "far:4"] {
        engine.set_registry(image, Registry::Unresponsive { timeout: LONG });
    }
    engine.set_registry(
        "near:1",
        Registry::Available {
            after: Duration::from_millis(20),
        },
    );
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run(10..20, "near:1")).await;
    manager.wait_for_state(TaskId(19), TaskState::Running).await;
    assert_eq!(count(&engine, Call::Pull), 1, "one pull is enough for all");
    let far = (1..=4).map(|it| assignment(it, &format!("far:{it}"), DesiredState::Running));
    manager.assign(put(far.collect())).await;
    manager.wait_for_state(ONE, TaskState::Preparing).await;
    manager
        .assign(put(vec![assignment(5, "web:1", DesiredState::Running)]))
        .await;
    manager.wait_for_state(TaskId(5), TaskState::Running).await;
    // A task that is shut down does not wait for the registry either.
    manager
        .assign(put(vec![assignment(1, "far:1", DesiredState::Shutdown)]))
        .await;
    manager.wait_for_state(ONE, TaskState::Shutdown).await;
    agent.stop().await;
}

#[tokio::test]
async fn an_image_that_does_not_exist() {
    let cluster = Cluster::new();
    let engine = FakeEngine::new();
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "consumer")).await;
    let rejected = manager.wait_for_state(ONE, TaskState::Rejected).await;
    let message = rejected.failure.unwrap().to_string();
    assert_eq!(message, "No such image: consumer (manifest unknown)");
    // The agent reports new images to the managers.
    engine.add_image("consumer");
    let images = manager.receive("images", |it| match it {
        Received::Images(images) => Some(images),
        _ => None,
    });
    assert_eq!(images.await, ["docker.io/library/consumer:latest"]);
    agent.stop().await;
}

#[tokio::test]
async fn placeholders_are_expanded_on_the_node() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    let with_volume = |task, name: &str| {
        let mut assignment = assignment(task, "web:1", DesiredState::Running);
        let volume = VolumeMount {
            name: Some(name.to_owned()),
            ..VolumeMount::default()
        };
        let source = MountSource::Volume(volume);
        let mount = Mount {
            target: "/data".to_owned(),
            access: Access::ReadWrite,
            source,
        };
        std::sync::Arc::make_mut(&mut assignment.spec)
            .container
            .mounts = vec![mount];
        assignment
    };
    let good = with_volume(
        1,
        "{{.Node.Hostname}}-{{.Node.Platform.Architecture}}-{{.Task.Slot}}",
    );
    // Managers of this version reject it, but others may send it.
    let bad = with_volume(2, "{{.Node.Mood}}");
    manager.assign(complete(vec![good, bad])).await;
    let rejected = manager.wait_for_state(TWO, TaskState::Rejected).await;
    assert!(
        format!("{rejected:?}").contains("{{.Node.Mood}} is not a supported placeholder"),
        "{rejected:?}"
    );
    manager.wait_for_state(ONE, TaskState::Running).await;
    let name = match &engine.running()[0].mounts[0].source {
        MountSource::Volume(volume) => volume.name.clone().unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!(name, format!("rasp-{}-1", std::env::consts::ARCH));
    agent.stop().await;
}

#[tokio::test]
async fn stops_do_not_wait_for_starts() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "web:1")).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    engine.set_delays(Delays {
        create: LONG,
        ..Delays::default()
    });
    let mut set: Vec<_> = (10..30)
        .map(|it| assignment(it, "web:1", DesiredState::Running))
        .collect();
    set.push(assignment(1, "web:1", DesiredState::Shutdown));
    manager.assign(put(set)).await;
    manager.wait_for_state(ONE, TaskState::Shutdown).await;
    agent.stop().await;
}

#[tokio::test]
async fn the_agent_follows_redirects_and_finds_a_new_leader() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut first = cluster.manager(1).await;
    let mut second = cluster.manager(3).await;
    let leader = Some(second.address.to_string());
    first.behave(ManagerBehaviour {
        leader,
        ..ManagerBehaviour::default()
    });
    // The agent has only the address of the follower.
    let agent = cluster.agent(&engine, &[&first]);
    second.receive_hello().await;
    let managers = vec![first.address.to_string(), second.address.to_string()];
    let role = v1::Role::Worker.into();
    second
        .send(Of::Membership(v1::Membership {
            managers: managers.clone(),
            role,
            ..Default::default()
        }))
        .await;
    let mut membership = agent.handle.membership.clone();
    membership
        .wait_for(|it| it.managers == managers)
        .await
        .unwrap();
    assert_eq!(membership.borrow().node_name, "rasp");
    second.assign(all_run([1], "web:1")).await;
    second.wait_for_state(ONE, TaskState::Running).await;
    // The leader stops responding. The new one has no reports of this node yet.
    first.behave(ManagerBehaviour::default());
    second.behave(ManagerBehaviour {
        never_answers: true,
        ..ManagerBehaviour::default()
    });
    first.receive_hello().await;
    first.wait_for_state(ONE, TaskState::Running).await;
    first.assign(all_run([1], "web:1")).await;
    assert_eq!(
        (count(&engine, Call::Create), count(&engine, Call::Stop)),
        (1, 0)
    );
    agent.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn unacknowledged_reports_are_sent_again() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    manager.behave(ManagerBehaviour {
        never_acknowledges: true,
        ..ManagerBehaviour::default()
    });
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "web:1")).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    engine.crash(
        ONE,
        Exit {
            code: 1,
            out_of_memory: false,
        },
    );
    manager.wait_for_state(ONE, TaskState::Failed).await;
    manager.close_session();
    manager.receive_hello().await;
    manager.wait_for_state(ONE, TaskState::Failed).await;
    agent.stop().await;
}

#[tokio::test]
async fn a_restarted_agent_adopts_its_containers() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1, 2, 3], "web:1")).await;
    engine
        .wait_for(|it| it.iter().filter(|it| it.is_running()).count() == 3)
        .await;
    manager.wait_for_state(TaskId(3), TaskState::Running).await;
    agent
        .handle
        .disconnect(DisconnectReason::Restart, LONG)
        .await;
    let reason = manager.receive("the disconnect", |it| match it {
        Received::Disconnect(reason) => Some(reason),
        _ => None,
    });
    assert_eq!(reason.await, v1::disconnect::Reason::Restart);
    agent.stop().await;
    assert_eq!(engine.running().len(), 3);
    engine.crash(
        TWO,
        Exit {
            code: 9,
            out_of_memory: false,
        },
    );
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    // In the meantime, task 3 was removed and task 2 has exited.
    manager.assign(all_run([1, 2], "web:1")).await;
    let failed = manager.wait_for_state(TWO, TaskState::Failed).await;
    assert_eq!(
        failed.failure,
        Some(Failure::Exited {
            code: 9,
            out_of_memory: false
        })
    );
    engine
        .wait_for(|it| it.iter().all(|it| it.task != TaskId(3)))
        .await;
    assert_eq!(
        engine
            .running()
            .iter()
            .map(|it| it.task)
            .collect::<Vec<_>>(),
        [ONE]
    );
    assert_eq!(count(&engine, Call::Create), 3);
    agent.stop().await;
}

#[tokio::test]
async fn restarts_of_engine_and_machine_are_reported() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "web:1")).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    engine.shut_down();
    engine.wait_until_unwatched().await;
    engine.set_power(Power::On);
    let failed = manager.wait_for_state(ONE, TaskState::Failed).await;
    assert_eq!(failed.failure, Some(Failure::MachineRestarted));
    manager
        .assign(put(vec![assignment(2, "web:1", DesiredState::Running)]))
        .await;
    manager.wait_for_state(TWO, TaskState::Running).await;
    // A restart of the machine also ends the agent and empties /run.
    agent.stop().await;
    engine.shut_down();
    engine.set_power(Power::On);
    std::fs::remove_dir_all(cluster.run_dir.path()).unwrap();
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([2], "web:1")).await;
    let failed = manager.wait_for_state(TWO, TaskState::Failed).await;
    assert_eq!(failed.failure, Some(Failure::MachineRestarted));
    agent.stop().await;
}

#[tokio::test]
async fn an_engine_that_starts_later() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    engine.set_power(Power::Off);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    let hello = manager.receive_hello().await;
    assert_eq!(hello.description.unwrap().engine.unwrap().version, "");
    let failure = manager.receive("a heartbeat with an engine failure", |it| match it {
        Received::Heartbeat(heartbeat) if !heartbeat.engine_failure.is_empty() => {
            Some(heartbeat.engine_failure)
        }
        _ => None,
    });
    assert!(failure.await.contains("systemctl start docker"));
    manager.assign(all_run([1], "web:1")).await;
    engine.set_power(Power::On);
    let description = manager.receive("a description", |it| match it {
        Received::Description(description) => Some(description),
        _ => None,
    });
    assert_eq!(description.await.engine.unwrap().version, "20.10.24");
    manager.wait_for_state(ONE, TaskState::Running).await;
    agent
        .handle
        .engine
        .clone()
        .wait_for(|it| it.to_string().is_empty())
        .await
        .unwrap();
    agent.stop().await;
}

#[tokio::test]
async fn a_hanging_engine_is_unhealthy_until_it_responds() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "web:1")).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    engine.set_power(Power::Hanging);
    let mut health = agent.handle.engine.clone();
    let unhealthy = health.wait_for(|it| !it.to_string().is_empty());
    tokio::time::timeout(Duration::from_secs(10), unhealthy)
        .await
        .unwrap()
        .unwrap();
    manager
        .assign(put(vec![assignment(2, "web:1", DesiredState::Running)]))
        .await;
    engine.set_power(Power::On);
    manager.wait_for_state(TWO, TaskState::Running).await;
    health
        .wait_for(|it| it.to_string().is_empty())
        .await
        .unwrap();
    agent.stop().await;
}

#[tokio::test]
async fn a_removed_node_removes_its_containers() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1, 2], "web:1")).await;
    engine
        .wait_for(|it| it.iter().filter(|it| it.is_running()).count() == 2)
        .await;
    manager.send(Of::Removed(v1::Empty {})).await;
    agent
        .handle
        .is_removed
        .clone()
        .wait_for(|it| *it)
        .await
        .unwrap();
    agent.handle.stop_all(LONG).await;
    assert_eq!(engine.containers(), []);
    agent.stop().await;
}

#[tokio::test]
async fn errors_of_the_engine_are_reported() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let refused = OperationFailure::Refused {
        detail: "no space left on device".to_owned(),
    };
    engine.set_refusal(Call::Start, Some(refused));
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "web:1")).await;
    let failed = manager.wait_for_state(ONE, TaskState::Failed).await;
    let detail = "no space left on device".to_owned();
    assert_eq!(failed.failure, Some(Failure::EngineRefused { detail }));
    agent.stop().await;
}

#[tokio::test]
async fn logs_are_streamed_to_the_manager() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    manager.assign(all_run([1], "web:1")).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    engine.write_log(ONE, "hello");
    let request = |tasks| {
        Some(Request::Logs(v1::LogRequest {
            tasks,
            follow: true,
            ..v1::LogRequest::default()
        }))
    };
    let mut stream = manager.open_stream(5, request(vec![1])).await;
    for expected in ["hello", "again"] {
        let Some(frame::Of::LogLines(lines)) = stream.next().await else {
            panic!("no lines")
        };
        let chunk = &lines.chunks[0];
        assert_eq!(
            (chunk.task, chunk.line.as_slice()),
            (1, expected.as_bytes())
        );
        engine.write_log(ONE, "again");
    }
    // The agent must notice this although the container writes nothing.
    drop(stream);
    let ended = tokio::time::timeout(LIMIT, engine.wait_for_end_of_logs());
    ended.await.expect("the agent stops reading the log");
    let mut stream = manager.open_stream(6, request(vec![99])).await;
    let complete = Some(frame::Of::Complete(v1::Empty {}));
    assert_eq!(
        stream.next().await,
        complete,
        "a log without containers ends at once"
    );
    let mut stream = manager.open_stream(7, None).await;
    let Some(frame::Of::Failure(reason)) = stream.next().await else {
        panic!("no reason")
    };
    assert!(reason.contains("upgrade"), "{reason}");
    agent.stop().await;
}

#[tokio::test]
async fn the_report_for_doctor_is_sent_in_the_session() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;

    let request = Some(Request::Examine(common::doctor::Depth::WithLinks.into()));
    let open = v1::OpenStream { id: 7, request };
    manager.send(Of::OpenStream(open)).await;
    let answer = manager
        .receive("an answer", |it| match it {
            Received::Answer(answer) if answer.id == 7 => answer.frame?.of,
            _ => None,
        })
        .await;

    let frame::Of::MachineReport(report) = answer else {
        panic!("no report")
    };
    let [to_manager] = &report.links[..] else {
        panic!("{:?}", report.links)
    };
    assert_eq!(to_manager.blocked, []);
    agent.stop().await;
}

#[tokio::test]
async fn a_secret_is_mounted_and_removed_with_its_task() {
    let cluster = Cluster::in_memory();
    let engine = FakeEngine::with_images(&["web:1"]);
    // A previous agent has left this folder for a task that no longer exists.
    let left = cluster.run_dir.path().join("files").join(TWO.to_string());
    std::fs::create_dir_all(&left).unwrap();
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    let clear = runtime::clock::random_bytes::<32>();
    let (set, config_ref) = sent_secret(&clear);
    manager.send(Of::Configs(v1::Configs::from(&set))).await;
    let assignment = with_config(assignment(1, "web:1", DesiredState::Running), &config_ref);
    manager.assign(complete(vec![assignment])).await;
    manager.wait_for_state(ONE, TaskState::Running).await;
    let [container] = &engine.running()[..] else {
        panic!("one runs")
    };
    let [mount] = &container.mounts[..] else {
        panic!("one is mounted: {container:?}")
    };
    let MountSource::Bind(BindMount { path, .. }) = &mount.source else {
        panic!("{mount:?}")
    };
    assert_eq!(
        (mount.target.as_str(), mount.access),
        ("/run/secrets/password", Access::ReadOnly)
    );
    assert_eq!(std::fs::read(path).unwrap(), clear);
    assert!(!left.exists(), "folders of unknown tasks are removed");

    // The task is never restarted after its exit, so its secret is no longer needed.
    engine.crash(
        ONE,
        Exit {
            code: 3,
            out_of_memory: false,
        },
    );
    manager.wait_for_state(ONE, TaskState::Failed).await;
    assert!(
        !std::fs::exists(path).unwrap(),
        "its files are removed before the exit is reported"
    );
    agent.stop().await;
}

#[tokio::test]
async fn a_task_whose_secret_was_not_sent_is_rejected_with_the_reason() {
    let cluster = Cluster::in_memory();
    let engine = FakeEngine::with_images(&["web:1"]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    let (_, config_ref) = sent_secret(b"not sent");
    let assignment = with_config(assignment(1, "web:1", DesiredState::Running), &config_ref);
    manager.assign(complete(vec![assignment])).await;
    let rejected = manager.wait_for_state(ONE, TaskState::Rejected).await;
    let message = rejected.failure.unwrap().to_string();
    assert!(
        message.contains("secret password: no manager has sent it"),
        "{message}"
    );
    assert_eq!(count(&engine, Call::Create), 0);
    agent.stop().await;
}

#[tokio::test]
async fn volumes_are_reported_and_removed_on_request() {
    let cluster = Cluster::new();
    let engine = FakeEngine::with_images(&[]);
    let mut manager = cluster.manager(1).await;
    let agent = cluster.agent(&engine, &[&manager]);
    manager.receive_hello().await;
    engine.add_volume("data");
    engine.add_volume("cache");
    wait_for_volumes(&mut manager, &["cache", "data"]).await;
    let names = vec!["data".to_owned(), "unknown".to_owned()];
    manager
        .send(Of::RemoveVolumes(v1::StringList { words: names }))
        .await;
    wait_for_volumes(&mut manager, &["cache"]).await;
    agent.stop().await;
}

async fn wait_for_volumes(manager: &mut FakeManager, expected: &[&str]) {
    let names = |received| match received {
        Received::Volumes(names) if names == expected => Some(()),
        _ => None,
    };
    manager.receive("its volumes", names).await;
}
