//! Docker's own client manages a cluster.

use tests::calls::{call_host, call_published_port};
use tests::cluster::{
    WAIT_LIMIT, boot, containers, docker, form, form_started, form_with, image, inspect, rows,
    running, text, wait_running,
};
use tests::hosts::{Daemon, Host, Lab};
use tests::images::testbox;

const WORKSHOP: &str = include_str!("../../../manager/frontends/compose/tests/stacks/workshop.yml");
const COUNTER: &str = include_str!("../../../manager/frontends/compose/tests/stacks/counter.yml");

/// It has options that Docker's API lacks, in the service and in the items of its lists.
const WITH_OWN_OPTIONS: &str = "
services:
  web:
    image: box:1
    command: http 80
    shm_size: 10m
    security_opt: [no-new-privileges]
    x-no-rebalance: true
    ports: [{target: 80, published: 8080, x-allow-from: [10.0.0.0/8]}]
    secrets: [password]
    volumes: ['./page.html:/page.html:ro', '/srv/b:/b', 'data:/a']
volumes: {data: {}}
secrets: {password: {x-generate: password}}
";

#[track_caller]
fn wait_for_line(lab: &Lab, script: &str, expected: &str) {
    lab.wait_for(&format!("{script} prints {expected}"), WAIT_LIMIT, || {
        let output = docker(lab.host(1), script).stdout;
        output.lines().any(|it| it.contains(expected))
    });
}

fn task_ids(host: &Host, service: &str) -> Vec<String> {
    let tasks = running(host, service);
    tasks.iter().map(|it| text(it, "ID").to_owned()).collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_workshop() {
    let lab = Lab::new("dockerws", 3);
    form_with(&lab, 1, Daemon::Worker);
    let host = lab.host(1);

    // Only the first node has the images.
    let fetches = ["watch", "http://producer:5000/number", "300"];
    host.load_image(&testbox("consumer:latest").command(&fetches).archive());
    for name in ["producer:latest", "producer:2"] {
        host.load_image(&testbox(name).command(&["http", "5000"]).archive());
    }
    lab.wait_for("the manager has the images", WAIT_LIMIT, || {
        rows(host, &["image", "ls"]).len() == 4
    });

    host.write_file("/root/docker-compose.yml", WORKSHOP.as_bytes());
    let deployed = docker(host, "docker stack deploy -c docker-compose.yml myapp 2>&1").ok();
    assert!(!deployed.contains("could not be accessed"), "{deployed}");
    let services = "docker service ls --format '{{.Name}} {{.Mode}} {{.Replicas}}'";
    wait_for_line(&lab, services, "myapp_consumer replicated 2/2");
    wait_for_line(
        &lab,
        "docker service logs myapp_consumer",
        "myapp_consumer.2.",
    );

    let nodes = "docker node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}{{.Self}}'";
    let expected = [
        "rasp1 Ready Leadertrue",
        "rasp2 Ready false",
        "rasp3 Ready false",
    ];
    assert_eq!(docker(host, nodes).lines(), expected);

    let scaled = docker(host, "docker service scale myapp_producer=5").ok();
    assert!(
        scaled.contains("5 out of 5 tasks") && scaled.contains("converged"),
        "{scaled}"
    );
    call_published_port(&lab, &[1, 2, 3], 5000, 200, || {}).expect_equal_shares(5);

    docker(host, "docker node update --availability drain rasp2").ok();
    lab.wait_for("the drained node is empty", WAIT_LIMIT, || {
        containers(lab.host(2), "myapp_producer").is_empty()
    });
    docker(host, "docker node update --availability active rasp2").ok();
    wait_running(&lab, host, "myapp_producer", 5);

    lab.power_off(3);
    wait_for_line(&lab, nodes, "rasp3 Down");
    wait_running(&lab, host, "myapp_producer", 5);

    for (command, expected) in [
        (
            "docker service update --image producer:2 myapp_producer",
            "producer:2",
        ),
        ("docker service rollback myapp_producer", "producer:latest"),
    ] {
        let calls = call_published_port(&lab, &[1, 2], 5000, 600, || {
            docker(host, command).ok();
        });
        assert_eq!(calls.failed, 0, "{command}: {}", calls.output);

        let tasks = running(host, "myapp_producer");
        assert_eq!(tasks.len(), 5, "{command}");
        assert!(tasks.iter().all(|it| image(it) == expected), "{tasks:?}");
    }

    // The status of the rollback must not end the wait for the next change.
    docker(host, "docker service scale myapp_producer=6").ok();
    assert_eq!(running(host, "myapp_producer").len(), 6);

    let events = host.skep(&["events"]).ok();
    assert!(events.contains(" via root@rasp1"), "{events}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_stack_course() {
    let lab = boot("dockersc", 2);
    lab.load_image(&testbox("redis:alpine").command(&["http", "6379"]).archive());
    lab.load_image(
        &testbox("stackdemo:latest")
            .command(&["http", "8000"])
            .archive(),
    );
    form(&lab, 1);
    let host = lab.host(1);

    host.write_file("/root/compose.yml", COUNTER.as_bytes());
    docker(host, "docker stack deploy -c compose.yml demo").ok();
    wait_for_line(&lab, "docker stack services demo", "3/3");
    wait_for_line(
        &lab,
        "docker stack ls --format '{{.Name}} {{.Services}}'",
        "demo 2",
    );
    let tasks = "docker stack ps demo --format '{{.Name}} {{.Node}} {{.CurrentState}}'";
    wait_for_line(&lab, tasks, "demo_redis.1 rasp1 Running");
    assert_eq!(call_host(&lab, 2, 8000, 30, 100).failed, 0);

    // A second deployment changes nothing, whichever client makes it.
    let before = task_ids(host, "demo_web");
    docker(host, "docker stack deploy -c compose.yml demo").ok();
    assert_eq!(
        inspect(host, "demo_web")["UpdateStatus"],
        serde_json::Value::Null
    );
    assert_eq!(task_ids(host, "demo_web"), before);
    host.shell("skep stack plan -c compose.yml demo").ok();

    // Calls for the engine pass through, also those with a stream in both directions.
    let web = &containers(host, "demo_web")[0];
    docker(host, &format!("docker exec {web} /testbox get redis:6379")).ok();
    let echo = format!("echo hello | docker exec -i {web} /testbox cat /dev/stdin");
    assert_eq!(docker(host, &echo).ok(), "hello");

    docker(host, &format!("docker rm -f {web}")).ok();
    wait_for_line(&lab, tasks, "Failed");
    wait_for_line(&lab, "docker stack services demo", "3/3");

    let events = "docker events --since 0 --until 0s --filter type=service \
                  --format '{{.Action}} {{.Actor.Attributes.name}}'";
    wait_for_line(&lab, events, "create demo_web");

    docker(host, "docker stack rm demo").ok();
    assert_eq!(
        docker(host, "docker network ls -q --filter scope=swarm").ok(),
        ""
    );
    assert_eq!(docker(host, "docker service ls -q").ok(), "");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_update_keeps_what_only_skep_has() {
    let lab = boot("dockerup", 1);
    let host = lab.host(1);
    host.start_daemon(Daemon::Full);

    let refusal = docker(host, "docker swarm init").refused();
    assert!(refusal.contains("use `skep init`"), "{refusal}");
    form_started(&lab, 1, Daemon::Full);

    host.write_file("/root/compose.yml", WITH_OWN_OPTIONS.as_bytes());
    host.write_file("/root/page.html", b"hello");
    host.shell("skep stack deploy -c compose.yml shop").ok();

    // Only the label differs afterwards, so the task stays.
    let before = task_ids(host, "shop_web");
    for version in ["1.30", "1.41"] {
        let update = format!("docker service update -d --label-add api={version} shop_web");
        docker(host, &format!("DOCKER_API_VERSION={version} {update}")).ok();
    }
    docker(host, "docker service update -d --label-rm api shop_web").ok();
    let plan = host.shell("skep stack plan -c compose.yml shop").ok();
    assert!(plan.ends_with("1 unchanged"), "{plan}");
    assert_eq!(task_ids(host, "shop_web"), before);

    // Docker's client cannot confirm a risk.
    let refusal = docker(host, "docker node update --availability drain rasp1").refused();
    assert!(refusal.contains("`--yes`"), "{refusal}");

    let script = "printf hunter2 | docker secret create token -
        docker service create --name job --mode replicated-job --secret token box:1 \
            cat /run/secrets/token >/dev/null
        docker service logs --raw job";
    assert!(docker(host, script).ok().ends_with("hunter2"));
    let refusal = docker(host, "docker secret rm token").refused();
    assert!(refusal.contains("job"), "{refusal}");
    docker(host, "docker service rm job; docker secret rm token").ok();

    // A stack of skep goes away with Docker's client too.
    docker(host, "docker stack rm shop").ok();

    // Its generated password stays, like the volume of the database that has it.
    let secrets = docker(host, "docker secret ls --format {{.Name}}").ok();
    assert_eq!(secrets, "shop_password");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_failed_task_is_not_listed_as_meant_to_run() {
    let lab = boot("dockerfl", 1);
    form(&lab, 1);
    let host = lab.host(1);

    let create = "docker service create -d --name once --restart-condition none box:1 exit 1";
    docker(host, create).ok();
    let states = "docker service ps --format '{{.DesiredState}}, {{.CurrentState}}' once";
    wait_for_line(&lab, states, "Shutdown, Failed");

    let meant_to_run = docker(host, "docker service ps -q -f desired-state=running once");
    assert_eq!(meant_to_run.ok(), "");
}
