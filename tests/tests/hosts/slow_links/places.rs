//! Two homes behind NAT and a rented server, over WireGuard with an MTU of 1280, 80 ms of round
//! trip and 1 % of loss. Neither the distance nor a full link may look like a failure.

mod vpn;

use std::time::Duration;
use tests::calls::{Calls, call_host, exec_in_service};
use tests::cluster::{WAIT_LIMIT, boot, containers, ready, skep, token};
use tests::hosts::{Daemon, Host, Lab};
use vpn::{HOMES, SERVER};

const PORT: u16 = 8080;
const IDLE_TIME: Duration = Duration::from_secs(20);
const REQUESTS: usize = 50;
const REQUESTS_PER_SECOND: usize = 5;
const CONFIG_BYTES: usize = 1_000_000;
const SECONDS_PER_MONTH: f64 = 30.0 * 86_400.0;
/// After an outage, WireGuard and the heartbeats each need a few attempts.
const RECONNECT_LIMIT: Duration = Duration::from_secs(120);

/// A site in each home, its database in the first one, and a service that may run anywhere.
const COMPOSE: &str = r#"
services:
  web:
    image: box:1
    command: [http, "80"]
    ports: ["8080:80"]
    deploy: {mode: global, placement: {constraints: [node.role == worker]}}
  db:
    image: box:1
    command: [http, "80"]
    volumes: [rows:/data]
    deploy: {placement: {constraints: [node.hostname == rasp2]}}
  client:
    image: box:1
    command: [sleep]
    deploy: {placement: {constraints: [node.hostname == rasp4]}}
  free:
    image: box:1
    command: [sleep]
    deploy: {replicas: 4}
volumes: {rows: {}}
"#;

/// No request may fail, no task may move, and no healthy node may count as down.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn two_homes_and_a_rented_server_are_one_cluster() {
    let lab = &boot("places", 4);
    vpn::build(lab);
    form(lab);

    lab.host(SERVER)
        .write_file("/root/app.yml", COMPOSE.as_bytes());
    skep(lab, "stack deploy -q -c /root/app.yml app").ok();
    wait_until_distances_are_known(lab);

    let before = lab.hosts().map(start_times).collect::<Vec<_>>();

    // With the heartbeats of a local network, it would be 14.
    let gigabytes = idle_gigabytes_per_month(lab);
    assert!(gigabytes < 4.0, "{gigabytes} GB a month");

    send_requests(lab);
    fill_links(lab);

    assert_eq!(lab.hosts().map(start_times).collect::<Vec<_>>(), before);
    let events = skep(lab, "events --format '{{.Action}}'").lines();
    assert!(!events.iter().any(|it| it == "down"), "{events:?}");

    reboot_home_without_internet(lab);
}

fn form(lab: &Lab) {
    for host in lab.hosts() {
        host.start_daemon(Daemon::Full);
    }

    let server = lab.host(SERVER);
    let address = vpn::address(server);
    server
        .skep(&["init", "--no-doctor", "--advertise-addr", &address])
        .ok();

    let token = token(server, "worker");
    for board in lab.hosts().filter(|it| it.index() != SERVER) {
        lab.wait_for("the VPN works", WAIT_LIMIT, || board.reaches(&address));
        board
            .skep(&["join", "--no-doctor", "--token", &token, &address])
            .ok();
    }
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || ready(server) == 4);
}

/// Each home then answers with its own replicas, and shares evenly between them.
fn wait_until_distances_are_known(lab: &Lab) {
    lab.wait_for("the boards are distant", 2 * WAIT_LIMIT, || {
        let nodes = skep(lab, "node inspect --pretty rasp2 rasp3 rasp4").ok();
        nodes.matches("distant").count() == 3
    });

    for home in HOMES {
        lab.wait_for("the home uses its own replicas", WAIT_LIMIT, || {
            let calls = call_host(lab, home[0], PORT, 40, 40);
            (calls.failed, calls.answers.len()) == (0, home.len())
        });
    }
}

fn start_times(host: &Host) -> String {
    let containers = "$(docker ps -qf name=app_)";
    host.shell(&format!(
        "docker inspect -f '{{{{.Name}}}} {{{{.State.StartedAt}}}}' {containers} | sort"
    ))
    .ok()
}

/// What an idle board in the second home sends and receives, with all headers.
fn idle_gigabytes_per_month(lab: &Lab) -> f64 {
    let board = lab.host(HOMES[1][0]);
    let bytes = || board.sent_bytes() + board.received_bytes();

    let before = bytes();
    std::thread::sleep(IDLE_TIME);

    let per_second = (bytes() - before) as f64 / IDLE_TIME.as_secs_f64();
    per_second * SECONDS_PER_MONTH / 1e9
}

/// Visitors call the server, and a task in the second home calls the database in the first.
fn send_requests(lab: &Lab) {
    let call_database = || {
        let [count, rate] = [REQUESTS, REQUESTS_PER_SECOND].map(|it| it.to_string());
        let command = ["call", "db:80", &count, &rate];
        Calls::read(&exec_in_service(lab, "app_client", &command))
    };

    let calls = std::thread::scope(|scope| {
        let of_task = scope.spawn(call_database);
        let of_visitors = call_host(lab, SERVER, PORT, REQUESTS, REQUESTS_PER_SECOND);
        [of_visitors, of_task.join().expect("it does not panic")]
    });

    let calls = Calls::sum(calls.into_iter());
    assert_eq!(calls.failed, 0, "{}", calls.output);
}

/// Sends a config to the second home, while that fills its uplink. It must arrive in one session.
fn fill_links(lab: &Lab) {
    let server = lab.host(SERVER);
    let board = lab.host(HOMES[1][0]);

    let random = format!("head -c {CONFIG_BYTES} /dev/urandom");
    server
        .shell(&format!("{random} | skep config create large -"))
        .ok();

    // Like the modem of a home, each queue holds half a second.
    let queue = "root tbf rate 2mbit burst 16kb latency 500ms";
    for host in [server, board] {
        host.shell(&format!("tc qdisc add dev eth0 {queue}")).ok();
    }

    let testbox = tests::hosts::binary("testbox").display().to_string();
    server.start_script("sink", &format!("{testbox} sink 9000"));
    lab.wait_for("the sink listens", WAIT_LIMIT, || {
        server.run(&[&testbox, "reach", "127.0.0.1:9000"]).is_ok()
    });
    let upload = format!("{testbox} throughput {}:9000 3600000", vpn::address(server));
    board.start_script("upload", &upload);

    let sessions = || {
        let log = board.daemon_log(usize::MAX);
        log.matches("connected to the leader").count()
    };
    let sessions_before = sessions();

    let create = "service create -d --name large --constraint node.hostname==rasp4";
    skep(lab, &format!("{create} --config large box:1 sleep")).ok();
    let limit = WAIT_LIMIT + Duration::from_secs(40);
    lab.wait_for("the config has arrived", limit, || {
        !containers(board, "large").is_empty()
    });
    assert_eq!(sessions(), sessions_before);

    board.kill_program("upload");
    for host in [server, board] {
        host.shell("tc qdisc del dev eth0 root").ok();
    }
}

fn reboot_home_without_internet(lab: &Lab) {
    let boards = || HOMES[0].iter().map(|it| lab.host(*it));

    for board in boards() {
        lab.cut_between(board.index(), SERVER);
        lab.power_off(board.index());
    }
    lab.wait_for("the home is down", RECONNECT_LIMIT, || {
        ready(lab.host(SERVER)) == 2
    });

    // Nothing makes skep wait for the VPN.
    for board in boards() {
        lab.power_on(board.index());
        vpn::start(board);
    }

    lab.wait_for("the home serves its network", RECONNECT_LIMIT, || {
        let has_replicas = boards().all(|it| !containers(it, "app_web").is_empty());
        has_replicas && answers_from_both_boards(lab) && reaches_database(lab.host(3))
    });

    let pinned = || {
        let all = boards().map(start_times).collect::<Vec<_>>().join("\n");
        let lines = all.lines().filter(|it| !it.contains("app_free"));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let before = pinned();

    for board in boards() {
        lab.heal(board.index());
        lab.cut_between(board.index(), HOMES[1][0]);
    }
    lab.wait_for("visitors reach all replicas", RECONNECT_LIMIT, || {
        let calls = call_host(lab, SERVER, PORT, 60, 30);
        ready(lab.host(SERVER)) == 4 && (calls.failed, calls.answers.len()) == (0, 3)
    });
    assert_eq!(pinned(), before);
}

fn answers_from_both_boards(lab: &Lab) -> bool {
    let calls = call_host(lab, HOMES[0][0], PORT, 20, 40);
    (calls.failed, calls.answers.len()) == (0, 2)
}

fn reaches_database(host: &Host) -> bool {
    let web = "$(docker ps -qf name=app_web)";
    host.shell(&format!("timeout 3 docker exec {web} /testbox get db:80"))
        .is_ok()
}
