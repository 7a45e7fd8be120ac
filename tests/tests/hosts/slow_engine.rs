//! Slow is not dead: with a Docker Engine that needs long for its calls, everything takes longer,
//! and nothing fails.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, rows, running, skep, tasks, text, wait_error, wait_running,
};
use tests::hosts::{Daemon, EngineCall, Host, Lab, Signal, SlowEngine, binary};
use tests::images::testbox;
use tests::registry::{ADDRESS, Registry};

const START_DELAY: Duration = Duration::from_secs(40);
const NETWORK_DELAY: Duration = Duration::from_secs(15);
/// Enough for all networks and all starts on one node, one after another.
const DEPLOY_LIMIT: Duration = Duration::from_secs(330);
/// Each check starts a process, and the test should leave the cores to others.
const CHECK_EVERY: Duration = Duration::from_secs(2);

const SHOP: &str = r#"
x-service: &service
  image: box:1
  command: [http, "80"]
  deploy: {replicas: 2}
services:
  web: {<<: *service, networks: [front, back]}
  api: {<<: *service, networks: [back, data]}
  db: {<<: *service, networks: [data]}
networks: {front: {}, back: {}, data: {}}
"#;

/// Delays the listed calls, and no others.
fn slow_down<'a>(host: &'a Host, delays: &[(EngineCall, Duration)]) -> SlowEngine<'a> {
    let delays = delays.to_vec();
    SlowEngine::start(host, move |call| {
        let listed = delays.iter().find(|(it, _)| *it == call);
        listed.map_or(Duration::ZERO, |(_, delay)| *delay)
    })
}

fn all_containers(lab: &Lab, service: &str) -> BTreeSet<String> {
    lab.hosts().flat_map(|it| containers(it, service)).collect()
}

fn bridges(host: &Host) -> Vec<String> {
    let list = [
        "network",
        "ls",
        "-f",
        "type=custom",
        "--format",
        "{{.Name}}",
    ];
    host.docker(&list).lines()
}

/// No node was down, and no task was rejected or has failed.
#[track_caller]
fn assert_no_failures(manager: &Host) {
    let events = rows(manager, &["events"]);
    assert!(!events.is_empty(), "the events cannot be read");

    let is_failure = |it: &&_| matches!(text(it, "Action"), "down" | "fail");
    let failures: Vec<_> = events.iter().filter(is_failure).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_stack_converges_on_slow_engines_and_running_tasks_stay() {
    let lab = boot("slow-stack", 3);
    form(&lab, 1);
    let manager = lab.host(1);
    manager.write_file("/root/shop.yml", SHOP.as_bytes());
    skep(&lab, "service create -d --name old --replicas 3 box:1").ok();
    wait_running(&lab, manager, "old", 3);
    let before = all_containers(&lab, "old");

    let delays = [
        (EngineCall::StartContainer, START_DELAY),
        (EngineCall::CreateNetwork, NETWORK_DELAY),
    ];
    let engines: Vec<SlowEngine<'_>> = lab.hosts().map(|it| slow_down(it, &delays)).collect();
    let started = Instant::now();

    // The command takes longer than `Host::run` waits.
    let program = binary("skep").display().to_string();
    let deploy = [&program, "stack", "deploy", "-c", "/root/shop.yml", "shop"];
    manager.start_program("deploy", &deploy.map(str::to_owned));
    lab.wait_for("the stack converges", DEPLOY_LIMIT, || {
        std::thread::sleep(CHECK_EVERY);
        assert_no_failures(manager);
        manager.program_log("deploy").contains("shop is running")
    });
    eprintln!("converged after {:.0?}", started.elapsed());

    assert_no_failures(manager);
    assert_eq!(all_containers(&lab, "old"), before);
    assert_eq!(tasks(manager, "old").len(), 3);
    for service in ["shop_web", "shop_api", "shop_db"] {
        assert_eq!(tasks(manager, service).len(), 2, "{service}");
        assert_eq!(running(manager, service).len(), 2, "{service}");
    }

    // No work was done twice.
    let starts = engines
        .iter()
        .map(|it| it.received(EngineCall::StartContainer));
    assert_eq!(starts.sum::<usize>(), 6);
    for (host, engine) in lab.hosts().zip(&engines) {
        let creations = engine.received(EngineCall::CreateNetwork);
        assert_eq!(creations, bridges(host).len(), "{}", host.name());
    }
}

/// The request of a killed agent takes effect while the next agent asks for the same network.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_agent_adopts_the_network_of_an_earlier_attempt() {
    let lab = boot("slow-network", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);
    let delays = [
        (EngineCall::CreateNetwork, NETWORK_DELAY),
        (EngineCall::CreateContainer, Duration::from_secs(8)),
    ];
    let engine = slow_down(worker, &delays);

    skep(&lab, "network create --attachable back").ok();
    lab.wait_for("the first attempt has begun", WAIT_LIMIT, || {
        engine.received(EngineCall::CreateNetwork) == 1
    });
    worker.kill_daemon(Signal::SIGKILL);
    worker.start_daemon(Daemon::Full);

    let options = "--network back --constraint node.hostname==rasp2";
    let create = format!("service create -d --name web {options} box:1 http 80");
    skep(&lab, &create).ok();
    let reason = "for Docker Engine to create the network back";
    wait_error(&lab, "web", reason);
    let why = skep(&lab, "why web").stdout;
    assert!(why.contains(reason), "{why}");

    wait_error(&lab, "web", "to create the container");
    wait_running(&lab, manager, "web", 1);
    assert_eq!(tasks(manager, "web").len(), 1);
    assert_eq!(engine.received(EngineCall::CreateNetwork), 2);
    assert_eq!(bridges(worker), ["back"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_slow_engine_is_not_taken_for_an_unreachable_registry() {
    let lab = boot("slow-pull", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let registry = Registry::new(&lab);
    let image = format!("{ADDRESS}/app:1");
    registry.push(&testbox(&image).layer("version", "1"));
    registry.skep_login(manager).ok();

    // A registry has 20 s for its first answer, unless a slow start has shown who is to blame.
    let delay = Duration::from_secs(25);
    let delays = [
        (EngineCall::StartContainer, delay),
        (EngineCall::PullImage, delay),
    ];
    let engine = slow_down(lab.host(2), &delays);

    let create = "service create -d --constraint node.hostname==rasp2 --name";
    for (service, image) in [("local", "box:1"), ("pulled", &image)] {
        skep(&lab, &format!("{create} {service} {image}")).ok();
        lab.wait_for("the task runs", 4 * WAIT_LIMIT, || {
            running(manager, service).len() == 1
        });
    }
    assert_no_failures(manager);
    assert_eq!(engine.received(EngineCall::PullImage), 1);
}

/// The helper container would prevent the removal of the volume.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_late_helper_of_a_cancelled_copy_is_removed() {
    let lab = boot("slow-copy", 1);
    form(&lab, 1);
    let host = lab.host(1);
    skep(&lab, "volume create data").ok();
    let delay = Duration::from_secs(8);
    let engine = slow_down(host, &[(EngineCall::CreateContainer, delay)]);

    let copy = [
        &binary("skep").display().to_string(),
        "cp",
        "data:/",
        "/root/copy",
    ];
    host.start_program("copy", &copy.map(str::to_owned));
    lab.wait_for("the helper is being created", WAIT_LIMIT, || {
        engine.received(EngineCall::CreateContainer) == 1
    });
    host.kill_program("copy");

    let removals = "events --since 1h --until 0s --filter type=container --filter event=destroy";
    let arguments: Vec<&str> = removals.split(' ').collect();
    lab.wait_for("the helper is removed", WAIT_LIMIT, || {
        host.docker(&arguments).ok().contains("skep-cp-")
    });
}
