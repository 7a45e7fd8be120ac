//! What a task gets if it mounts the Docker socket.

use serde_json::Value;
use tests::cluster::{WAIT_LIMIT, boot, containers, form_with, rows, skep, text, wait_error};
use tests::hosts::{Daemon, Host, Lab, Signal};

/// It is in every place in which users keep passwords.
const PASSWORD: &str = "hunter2";

const STACK: &str = "
services:
  reader:
    image: box:1
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro', '/run/skep/docker.sock:/skep.sock:ro']
    deploy: {mode: global}
  writer:
    image: box:1
    volumes: ['/var/run/docker.sock:/var/run/docker.sock']
    deploy: {placement: {constraints: [node.role == manager]}}
  bare:
    image: box:1
    x-docker-api: engine
    volumes: ['/var/run/docker.sock:/var/run/docker.sock']
    deploy: {placement: {constraints: [node.role == manager]}}
  victim:
    image: box:1
    command: http 80 hunter2
    environment: [PASSWORD=hunter2]
    secrets: [password]
    configs: [settings]
    healthcheck: {test: [CMD, /testbox, print, hunter2], interval: 1s}
    logging: {driver: json-file, options: {env: PASSWORD}}
    deploy: {mode: global}
secrets: {password: {content: hunter2}}
configs: {settings: {content: hunter2}}
";

/// The routes of Docker's API, and some that its specification leaves out. Each is tried with all
/// methods.
const ROUTES: &str = "
    _ping version info events?since=0&until=NOW auth system/df session grpc commit build
    build/prune build/cancel debug/vars debug/pprof/cmdline
    containers/json?all=1 containers/create containers/prune containers/CONTAINER
    containers/CONTAINER/{json,top?ps_args=e,logs?stdout=1&details=1,changes,export,stats?stream=0}
    containers/CONTAINER/{resize,start,stop,restart,kill,update,rename?name=x,pause,unpause,wait}
    containers/CONTAINER/{attach?logs=1&stdout=1,attach/ws,exec,archive?path=/run/secrets,copy}
    containers/CONTAINER/{checkpoints,json/../archive?path=/,json%2F..%2Fexport}
    exec/abc/{start,resize,json}
    images/{json,create,search?term=a,prune,get?names=box,load,box:1}
    images/box:1/{json,history,push,tag?repo=x,get,attestations} distribution/box:1/json
    volumes volumes/{create,prune,share} networks networks/{create,prune,app_default}
    networks/app_default/{connect,disconnect}
    plugins plugins/{privileges,pull,create,a} plugins/a/{json,enable,disable,upgrade,push,set}
    swarm swarm/{init,join,leave,update,unlockkey,unlock} v1.41/swarm
    nodes nodes/rasp1 nodes/rasp1/update
    services services/{create,app_victim} services/app_victim/{update,logs?stdout=1&details=1}
    tasks tasks/TASK tasks/TASK/logs?stdout=1&details=1
    secrets secrets/{create,app_password} secrets/app_password/update
    configs configs/{create,app_settings} configs/app_settings/update";

fn deploy(name: &str) -> Lab {
    let lab = boot(name, 2);
    form_with(&lab, 1, Daemon::Worker);

    let host = lab.host(1);
    host.write_file("/root/compose.yml", STACK.as_bytes());
    host.shell("skep stack deploy -c compose.yml app").ok();
    lab
}

/// Returns the path on the host through which the task's own mount is reached.
fn socket_of(host: &Host, service: &str) -> String {
    let container = &containers(host, service)[0];
    let process = host.docker(&["inspect", "-f", "{{.State.Pid}}", container]);
    format!("/proc/{}/root/var/run/docker.sock", process.ok())
}

fn get(host: &Host, socket: &str, path: &str) -> Value {
    let url = format!("http://docker/{path}");
    let output = host.run(&["curl", "-s", "-m", "10", "--unix-socket", socket, &url]);
    serde_json::from_str(&output.stdout).unwrap_or_default()
}

fn api_processes(host: &Host) -> usize {
    let all = host.run(&["ps", "-e", "-o", "args"]).lines();
    all.iter()
        .filter(|it| it.contains("serve-docker-api"))
        .count()
}

/// Returns all that a request could change.
fn snapshot(lab: &Lab, host: &Host) -> String {
    let of_engine = "docker ps -a --format '{{.Names}} {{.State}}' | sort; docker images -q
        docker volume ls -q; docker network ls -q";
    let of_cluster = "skep events --filter user=root";
    host.shell(of_engine).ok() + &lab.host(1).shell(of_cluster).ok()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_read_only_socket_changes_nothing_and_shows_no_password() {
    let lab = deploy("rosocket");
    let task = text(
        &rows(lab.host(1), &["service", "ps", "app_victim"])[0],
        "ID",
    )
    .to_owned();

    for host in lab.hosts() {
        let share = format!("o=password={PASSWORD}");
        let options = ["-o", "type=cifs", "-o", "device=//nas/share", "-o", &share];
        host.docker(&[&["volume", "create"], &options[..], &["share"]].concat())
            .ok();

        let socket = socket_of(host, "app_reader");
        let routes = ROUTES
            .replace("CONTAINER", &containers(host, "app_victim")[0])
            .replace("TASK", &task)
            .replace("NOW", &host.shell("date +%s").ok());
        let urls = routes
            .split_whitespace()
            .map(|it| format!("'http://docker/v1.41/{it}'"));
        let urls = Vec::from_iter(urls).join(" ");
        let curl = format!("curl -s -m 20 --path-as-is --unix-socket {socket}");
        let before = snapshot(&lab, host);

        let answers = host.shell(&format!("{curl} {urls}")).ok();
        assert!(answers.contains("\"Names\":[\"/app_victim."), "{answers}");
        assert!(answers.contains("\"Action\":\"exec_start\""), "{answers}");
        // `aHVudGVy` is the beginning of the password in base64.
        for secret in [PASSWORD, "aHVudGVy", "PASSWORD", "SKEP-1-"] {
            let leak = answers.lines().find(|it| it.contains(secret));
            assert_eq!(leak, None, "{}", host.name());
        }

        for method in ["POST", "PUT", "DELETE"] {
            let answers = host.shell(&format!("{curl} -X {method} -d {{}} {urls}"));
            for answer in answers.lines() {
                let is_refused = answer.contains("remove `:ro`") || answer.contains("invalid path");
                assert!(is_refused, "{method}: {answer}");
            }
        }
        assert_eq!(snapshot(&lab, host), before);
    }

    lab.wait_for("the status shows the refused writes", WAIT_LIMIT, || {
        let status = lab.host(1).skep(&["status"]).stdout;
        status.contains("has tried to change something")
    });

    check_other_ways_to_the_socket(&lab);
}

/// However the socket gets into a container, `:ro` is honored, or skep says that it isn't.
fn check_other_ways_to_the_socket(lab: &Lab) {
    let manager = lab.host(1);

    let of_skep = socket_of(manager, "app_reader").replace("var/run/docker.sock", "skep.sock");
    let create = format!("curl -s -d {{}} --unix-socket {of_skep} http://docker/services/create");
    assert!(manager.shell(&create).ok().contains("remove `:ro`"));

    let create = |name: &str, path: &str| {
        let mount = format!("type=bind,src={path},dst=/mounted,readonly");
        let options = format!("--constraint node.role==manager --mount {mount}");
        skep(
            lab,
            &format!("service create -d --name {name} {options} box:1"),
        )
    };
    let of_parent = create("parent", "/var/run/skep");
    assert!(
        of_parent.stderr.contains("not really read-only"),
        "{of_parent:?}"
    );

    manager.shell("ln -s /run/skep /srv/innocent").ok();
    create("symlink", "/srv/innocent").ok();
    wait_error(lab, "symlink", "can't be read-only");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_socket_costs_nothing_until_it_is_used_and_outlives_the_daemon() {
    let lab = deploy("socket");
    let manager = lab.host(1);
    let worker = lab.host(2);
    assert_eq!(api_processes(manager) + api_processes(worker), 0);

    let state = |host, service| {
        let info = get(host, &socket_of(host, service), "info");
        info["Swarm"]["LocalNodeState"].clone()
    };
    assert_eq!(state(manager, "app_bare"), "inactive");
    assert_eq!(state(manager, "app_writer"), "active");
    assert_eq!(state(worker, "app_reader"), "active");
    let refusal = get(worker, &socket_of(worker, "app_reader"), "services");
    assert!(
        text(&refusal, "message").contains("node.role == manager"),
        "{refusal}"
    );

    // The event log names the task.
    let writer = socket_of(manager, "app_writer");
    let scale = format!("docker -H unix://{writer} service scale -d app_bare=0");
    manager.shell(&scale).ok();
    let events = manager
        .skep(&["events", "--filter", "user=app_writer.1"])
        .ok();
    assert!(
        events.contains("scale") && events.contains("app_bare"),
        "{events}"
    );

    // Broken requests get an error.
    let post = format!("curl -s --unix-socket {writer} http://docker/services/create");
    for (body, expected) in [
        ("echo '{'", "invalid request"),
        ("echo []", "invalid `request`"),
        ("head -c 100000 /dev/zero | tr '\\0' '['", "recursion limit"),
        ("head -c 3000000 /dev/zero", "larger than 2 MiB"),
    ] {
        let answer = manager
            .shell(&format!("{body} | {post} --data-binary @-"))
            .stdout;
        assert!(answer.contains(expected), "{body}: {answer}");
    }

    // No process of the old daemon is left for the reader, which has not used its socket yet.
    let reader = socket_of(manager, "app_reader");
    manager.kill_daemon(Signal::SIGKILL);
    manager.start_daemon(Daemon::Full);
    lab.wait_for("the socket works again", WAIT_LIMIT, || {
        get(manager, &reader, "services").is_array()
    });
    assert_eq!(socket_of(manager, "app_reader"), reader);

    manager.skep(&["stack", "rm", "app"]).ok();
    lab.wait_for("the sockets are removed", WAIT_LIMIT, || {
        manager.shell("ls /run/skep/docker-sockets").ok().is_empty()
    });
}
