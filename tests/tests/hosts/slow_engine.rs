//! Slow is not dead: with a Docker Engine that needs long for its calls, everything takes longer,
//! and nothing fails.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, rows, running, skep, tasks, text, wait_error, wait_running,
};
use tests::hosts::{Daemon, EngineCall, Host, Lab, Signal, SlowEngine};

const START_DELAY: Duration = Duration::from_secs(40);
const NETWORK_DELAY: Duration = Duration::from_secs(15);
/// Enough for all networks and all starts on one node, one after another.
const DEPLOY_SECONDS_MAX: u32 = 330;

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

/// Delays the calls of one kind.
fn only(slow: EngineCall, delay: Duration) -> impl Fn(EngineCall) -> Duration {
    move |call| if call == slow { delay } else { Duration::ZERO }
}

fn overloaded(call: EngineCall) -> Duration {
    match call {
        EngineCall::StartContainer => START_DELAY,
        EngineCall::CreateNetwork => NETWORK_DELAY,
        EngineCall::Ping | EngineCall::CreateContainer | EngineCall::Other => Duration::ZERO,
    }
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

    let slow_down = |host| SlowEngine::start(host, overloaded);
    let engines: Vec<SlowEngine<'_>> = lab.hosts().map(slow_down).collect();
    let started = Instant::now();
    let deploy = format!("timeout {DEPLOY_SECONDS_MAX} skep stack deploy -c shop.yml shop");
    let deployed = manager.shell(&deploy);
    eprintln!(
        "deployed in {:.0?}:\n{}",
        started.elapsed(),
        deployed.stdout
    );

    assert_no_failures(manager);
    assert!(deployed.ok().contains("Stack shop converged"));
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
    let engine = SlowEngine::start(worker, only(EngineCall::CreateNetwork, NETWORK_DELAY));

    skep(&lab, "network create --attachable back").ok();
    lab.wait_for("the first attempt has begun", WAIT_LIMIT, || {
        engine.received(EngineCall::CreateNetwork) == 1
    });
    worker.kill_daemon(Signal::SIGKILL);
    worker.start_daemon(Daemon::Full);

    let options = "--network back --constraint node.hostname==rasp2";
    let create = format!("service create -d --name web {options} box:1 http 80");
    skep(&lab, &create).ok();
    let reason = "waiting for Docker Engine to create the network back";
    wait_error(&lab, "web", reason);
    let why = skep(&lab, "why web").stdout;
    assert!(why.contains(reason), "{why}");

    wait_running(&lab, manager, "web", 1);
    assert_eq!(tasks(manager, "web").len(), 1);
    assert_eq!(engine.received(EngineCall::CreateNetwork), 2);
    assert_eq!(bridges(worker), ["back"]);
}
