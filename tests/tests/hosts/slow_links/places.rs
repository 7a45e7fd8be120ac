//! Two homes behind NAT and a rented server, over WireGuard with an MTU of 1280, 80 ms of round
//! trip and 1 % of loss. Neither the distance nor a full link may look like a failure.

mod vpn;

use crate::calls::{Calls, call_host, exec_in_service};
use crate::cluster::{WAIT_LIMIT, boot, containers, ready, skep, token};
use crate::hosts::{Daemon, Host, Lab};
use std::time::Duration;
use vpn::{HOMES, SERVER};

const PORT: u16 = 8080;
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

#[derive(Debug)]
pub struct Plan {
    /// The name of the lab.
    pub name: &'static str,
    pub idle: Duration,
    pub requests: Duration,
    /// So many configs of a megabyte go to the second home, at 2 Mbit/s.
    pub configs: usize,
}

#[derive(Debug)]
pub struct Outcome {
    /// What an idle board in the second home sends and receives, with all headers.
    pub idle_gigabytes_per_month: f64,
    pub answered_requests: usize,
    pub seconds_for_configs: f64,
}

/// Panics if a request fails, a task moves, or a healthy node counts as down.
pub fn run(plan: &Plan) -> Outcome {
    let lab = &boot(plan.name, 4);
    vpn::build(lab);
    form(lab);

    lab.host(SERVER)
        .write_file("/root/app.yml", COMPOSE.as_bytes());
    skep(lab, "stack deploy -q -c /root/app.yml app").ok();
    wait_until_distances_are_known(lab);

    let before = lab.hosts().map(start_times).collect::<Vec<_>>();
    let outcome = Outcome {
        idle_gigabytes_per_month: idle_traffic(lab, plan.idle),
        answered_requests: send_requests(lab, plan.requests),
        seconds_for_configs: fill_links(lab, plan.configs),
    };

    assert_eq!(lab.hosts().map(start_times).collect::<Vec<_>>(), before);
    let events = skep(lab, "events --format '{{.Action}}'").lines();
    assert!(!events.iter().any(|it| it == "down"), "{events:?}");

    eprintln!("{outcome:#?}");
    reboot_home_without_internet(lab);
    outcome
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

fn idle_traffic(lab: &Lab, length: Duration) -> f64 {
    let board = lab.host(HOMES[1][0]);
    let bytes = || board.sent_bytes() + board.received_bytes();

    let before = bytes();
    std::thread::sleep(length);

    let per_second = (bytes() - before) as f64 / length.as_secs_f64();
    per_second * SECONDS_PER_MONTH / 1e9
}

/// Visitors call the server, and a task in the second home calls the database in the first.
fn send_requests(lab: &Lab, length: Duration) -> usize {
    // No command on a host may take long.
    const SECONDS_PER_ROUND: usize = 10;
    const COUNT: usize = SECONDS_PER_ROUND * REQUESTS_PER_SECOND;

    let call_database = || {
        let [count, rate] = [COUNT, REQUESTS_PER_SECOND].map(|it| it.to_string());
        let command = ["call", "db:80", &count, &rate];
        Calls::read(&exec_in_service(lab, "app_client", &command))
    };

    let mut answered = 0;
    for _ in 0..length.as_secs().div_ceil(SECONDS_PER_ROUND as u64) {
        let calls = std::thread::scope(|scope| {
            let of_task = scope.spawn(call_database);
            let of_visitors = call_host(lab, SERVER, PORT, COUNT, REQUESTS_PER_SECOND);
            [of_visitors, of_task.join().expect("it does not panic")]
        });

        let calls = Calls::sum(calls.into_iter());
        assert_eq!(calls.failed, 0, "{}", calls.output);
        answered += calls.answered();
    }
    answered
}

/// Sends configs to the second home, while that fills its uplink. They must arrive in one session.
fn fill_links(lab: &Lab, configs: usize) -> f64 {
    let server = lab.host(SERVER);
    let board = lab.host(HOMES[1][0]);

    let mut create = "service create -d --name large --constraint node.hostname==rasp4".to_owned();
    for number in 0..configs {
        let random = format!("head -c {CONFIG_BYTES} /dev/urandom");
        server
            .shell(&format!("{random} | skep config create c{number} -"))
            .ok();
        create += &format!(" --config c{number}");
    }

    // Like the modem of a home, each queue holds half a second.
    let queue = "root tbf rate 2mbit burst 16kb latency 500ms";
    for host in [server, board] {
        host.shell(&format!("tc qdisc add dev eth0 {queue}")).ok();
    }

    let testbox = crate::hosts::binary("testbox").display().to_string();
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
    let start = std::time::Instant::now();

    skep(lab, &format!("{create} box:1 sleep")).ok();
    let limit = WAIT_LIMIT + Duration::from_secs(40 * configs as u64);
    lab.wait_for("the configs have arrived", limit, || {
        !containers(board, "large").is_empty()
    });
    let seconds = start.elapsed().as_secs_f64();
    assert_eq!(sessions(), sessions_before);

    board.kill_program("upload");
    for host in [server, board] {
        host.shell("tc qdisc del dev eth0 root").ok();
    }
    seconds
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
