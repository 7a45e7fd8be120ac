//! Opens 100 connections per second, by name and by published port, while the cluster changes.

use tests::calls::{Calls, exec_in_service};
use tests::cluster::{WAIT_LIMIT, boot, containers, form, running, wait_running};
use tests::hosts::{Lab, Signal, binary};

const PER_SECOND: &str = "100";
/// For eight seconds.
const CALLS: &str = "800";
/// How many requests a failed node may have been processing. With a bug, many more would fail.
const PENDING_MAX: usize = 10;

/// Sends requests while `during` runs: by the service's name from a container on the first host,
/// and by its published port from outside.
fn while_called(lab: &Lab, what: &str, during: impl FnOnce()) -> [Calls; 2] {
    let testbox = binary("testbox").display().to_string();
    let client = containers(lab.host(1), "client")
        .pop()
        .expect("the client runs on this host");
    let by_port = format!("{}:8080", lab.host(1).address());
    let (by_name, by_port) = std::thread::scope(|scope| {
        let exec = [
            "exec", &client, "/testbox", "call", "web:80", CALLS, PER_SECOND,
        ];
        let by_name = scope.spawn(move || Calls::read(&lab.host(1).docker(&exec)));
        let call = [testbox.as_str(), "call", &by_port, CALLS, PER_SECOND];
        let by_port = scope.spawn(move || Calls::read(&lab.run_outside(&call)));
        during();
        (
            by_name.join().expect("the caller does not panic"),
            by_port.join().expect("the caller does not panic"),
        )
    });
    eprintln!(
        "{what}\nby name: {}\nby port: {}",
        by_name.output, by_port.output
    );
    [by_name, by_port]
}

#[track_caller]
fn expect_failed(most: usize, calls: &[Calls]) {
    for calls in calls {
        assert!(
            calls.failed <= most,
            "more than {most} requests failed: {}",
            calls.output
        );
    }
}

/// A killed task takes the connections with it that its kernel has accepted. Their number depends on
/// how fast the machine ends the process, so the task's own firewall counts them.
fn only_a_killed_task_loses_its_requests(lab: &Lab) {
    const IPTABLES: &str = "nsenter --net=/run/netns/victim iptables";

    let host = lab.host(2);
    let victim = containers(host, "web").pop().expect("tasks are spread");
    let inspect = |format| host.docker(&["inspect", "-f", format, &victim]).ok();
    let process = inspect("{{.State.Pid}}");
    let name_in_answers = inspect("{{.Config.Hostname}}/");

    // With a name, the network namespace and its counter outlive the container.
    host.shell(&format!("ip netns attach victim {process}"))
        .ok();
    let rule = "OUTPUT -p tcp --tcp-flags SYN,ACK SYN,ACK";
    host.shell(&format!("{IPTABLES} -A {rule}")).ok();
    let accepted = || -> usize {
        let packets = host.shell(&format!("{IPTABLES} -nvxL OUTPUT 1 | awk '{{print $1}}'"));
        packets.ok().parse().expect("it is a number")
    };

    let calls = while_called(lab, "a task is killed", || {
        lab.wait_for("it gets requests", WAIT_LIMIT, || accepted() > 20);
        host.docker(&["kill", &victim]).ok();
    });

    let calls = Calls::sum(calls.into_iter());
    let is_of_victim = |(_, name): &&(usize, String)| name.starts_with(&name_in_answers);
    let (answered, _) = calls
        .answers
        .iter()
        .find(is_of_victim)
        .expect("it has answered");
    expect_failed(accepted() - answered, &[calls]);
}

/// The program exits at once on SIGTERM, so it may get that signal only after its last answer.
fn slow_requests_survive_an_update(lab: &Lab) {
    let requests = "
        (skep service update --force web >/dev/null; touch /root/updated) &
        for _ in $(seq 600); do
            [ ! -e /root/updated ] || break
            curl -sS -m 20 -H 'sleep: 1000' rasp1:8080 2>&1 &
            sleep 0.1
        done
        wait";

    let answers = lab.host(1).shell(requests).ok();
    assert!(
        answers.contains("/-/") && !answers.contains("curl:"),
        "{answers}"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn no_connection_fails_during_updates_and_restarts() {
    let lab = boot("calls", 3);
    form(&lab, 3);
    let first = lab.host(1);
    first.skep(&["network", "create", "back"]).ok();
    let here = ["--constraint", "node.hostname==rasp1"];
    let create = ["service", "create", "--network", "back", "--name"];
    first
        .skep(&[&create[..], &["client"], &here, &["box:1", "sleep"]].concat())
        .ok();
    let web = [
        "web",
        "--replicas",
        "3",
        "--publish",
        "8080:80",
        "--update-delay",
        "0s",
    ];
    let rest = ["--update-monitor", "500ms", "box:1", "http", "80"];
    first.skep(&[&create[..], &web, &rest].concat()).ok();
    wait_running(&lab, first, "web", 3);
    wait_running(&lab, first, "client", 1);
    let quiet = while_called(&lab, "nothing changes", || {});
    expect_failed(0, &quiet);

    let calls = while_called(&lab, "a rolling update of all replicas", || {
        first.skep(&["service", "update", "--force", "web"]).ok();
    });
    expect_failed(0, &calls);
    slow_requests_survive_an_update(&lab);

    let calls = while_called(&lab, "every daemon is killed and restarted", || {
        for host in lab.hosts() {
            host.kill_daemon(Signal::SIGKILL);
        }
        lab.start_daemons();
    });
    expect_failed(0, &calls);

    lab.wait_for("all replicas run", WAIT_LIMIT, || {
        running(first, "web").len() == 3
    });
    only_a_killed_task_loses_its_requests(&lab);

    lab.wait_for("all replicas run", WAIT_LIMIT, || {
        running(first, "web").len() == 3
    });
    let keep_open = ["keep-open", "web:80", "40", "12"];
    std::thread::scope(|scope| {
        let connections = scope.spawn(|| exec_in_service(&lab, "client", &keep_open).ok());
        let calls = while_called(&lab, "a node loses its power", || {
            let is_connected =
                || exec_in_service(&lab, "client", &["exists", "/tmp/connected"]).is_ok();
            lab.wait_for("all connections are open", WAIT_LIMIT, is_connected);
            lab.power_off(3);
        });
        // Only requests that the node was answering are lost. New ones are delayed.
        expect_failed(PENDING_MAX, &calls);
        // Open connections to the node are closed, so that clients do not wait forever.
        let broken = connections.join().expect("the client does not panic");
        let count = broken
            .split(' ')
            .next()
            .and_then(|it| it.parse::<usize>().ok());
        assert!(count.is_some_and(|it| (1..40).contains(&it)), "{broken}");
    });
}
