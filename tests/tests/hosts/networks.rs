//! Overlay networks: services reach each other by name, published ports are open on every node, and
//! networks are isolated.

use tests::calls::{Calls, exec_in_service};
use tests::cluster::{WAIT_LIMIT, boot, containers, form, links_work, running, wait_running};
use tests::hosts::{Host, Lab, Signal, binary};

fn create(host: &Host, name: &str, flags: &[&str], command: &[&str]) {
    let words = [
        &["service", "create", "--name", name][..],
        flags,
        &["box:1"],
        command,
    ]
    .concat();
    host.skep(&words).ok();
}

/// Each takes almost a second.
const POLLS_MAX: usize = 20;

/// The network configuration of a host: interfaces, addresses, routes, firewall rules and sysctls.
/// Without IPv6, because the kernel adds its addresses and routes with a delay.
pub(super) fn network_state(host: &Host) -> Vec<String> {
    let commands = [
        "ip -oneline link | sed 's/^[0-9]*: //; s/@.*//; s/:.*//' | grep -v ^veth | sort",
        "ip -4 -oneline address show | awk '{print $2, $4}' | grep -v ^veth | sort",
        "ip rule",
        "ip -4 route show table all | grep -v veth | sort",
        "nft list tables | grep skep",
        "iptables-save | grep -i skep",
        "docker network ls --format '{{.Name}}' | sort",
        "sysctl -n net.ipv4.conf.all.rp_filter net.ipv4.conf.all.send_redirects",
        "sysctl -n net.ipv4.ip_forward",
    ];
    commands
        .iter()
        .map(|it| format!("{it}\n{}", host.run(&["sh", "-c", it]).stdout))
        .collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn services_are_reachable_by_name_and_by_published_port() {
    let lab = boot("networks", 3);
    let before: Vec<Vec<String>> = lab.hosts().map(network_state).collect();
    form(&lab, 3);
    let first = lab.host(1);
    first.skep(&["network", "create", "back"]).ok();
    let network = ["--network", "back"];
    create(
        first,
        "web",
        &[
            "--network",
            "back",
            "--replicas",
            "3",
            "--publish",
            "8080:80",
        ],
        &["http", "80"],
    );
    create(first, "client", &network, &["sleep"]);
    wait_running(&lab, first, "web", 3);
    wait_running(&lab, first, "client", 1);
    check_names(&lab);
    check_ports(&lab);
    check_allowed_sources(&lab);
    check_isolation(&lab);
    check_doctor(&lab);
    check_encryption(&lab);
    check_restarted_daemons(&lab);
    check_encrypted_tasks(&lab);
    check_cleanup(&lab, &before);
}

fn check_names(lab: &Lab) {
    let found = |name: &str| {
        exec_in_service(lab, "client", &["find", name])
            .lines()
            .len()
    };
    lab.wait_for("the service name is resolved", WAIT_LIMIT, || {
        found("web") == 1
    });
    lab.wait_for("the names of all tasks are resolved", WAIT_LIMIT, || {
        found("tasks.web") == 3
    });
    assert!(!exec_in_service(lab, "client", &["find", "unknown"]).is_ok());
    Calls::read(&exec_in_service(
        lab,
        "client",
        &["call", "web:80", "300", "500"],
    ))
    .expect_equal_shares(3);
}

fn check_ports(lab: &Lab) {
    let testbox = binary("testbox").display().to_string();
    for host in lab.hosts() {
        let address = format!("{}:8080", host.address());
        let calls = Calls::read(&lab.run_outside(&[&testbox, "call", &address, "300", "500"]));
        calls.expect_equal_shares(3);
        let calls = Calls::read(&host.run(&[&testbox, "call", "127.0.0.1:8080", "300", "500"]));
        calls.expect_equal_shares(3);
    }
    let first = lab.host(1);
    let own = [
        "--mode",
        "global",
        "--publish",
        "mode=host,published=8081,target=80",
    ];
    create(first, "own", &own, &["http", "80"]);
    wait_running(lab, first, "own", 3);
    for host in lab.hosts() {
        let address = format!("{}:8081", host.address());
        let calls = Calls::read(&lab.run_outside(&[&testbox, "call", &address, "10", "100"]));
        calls.expect_equal_shares(1);
        let task = &containers(host, "own")[0];
        let answers = &calls.answers[0].1;
        assert!(
            task.starts_with(answers.trim_end_matches("/-")),
            "expected an answer from {task}, not from {answers}"
        );
    }
    first.skep(&["service", "rm", "own"]).ok();
}

/// The limit applies on all nodes, and `doctor` lists the ports without one.
fn check_allowed_sources(lab: &Lab) {
    let first = lab.host(1);
    let port = format!("published=8083,target=80,allow-from={}", first.address());
    first
        .skep(&["service", "update", "--publish-add", &port, "web"])
        .ok();

    let testbox = binary("testbox").display().to_string();
    for host in lab.hosts() {
        let address = format!("{}:8083", host.address());
        lab.wait_for("the allowed client gets an answer", WAIT_LIMIT, || {
            first.run(&[&testbox, "get", &address]).is_ok()
        });
        assert!(
            !lab.run_outside(&[&testbox, "reach", &address]).is_ok(),
            "{address} is open"
        );
    }

    let note = first.skep(&["doctor"]).stdout;
    assert!(
        note.contains("*:8080->80/tcp") && !note.contains("8083"),
        "{note}"
    );
}

/// Containers only reach services on their own networks. Internal networks have no other
/// connections.
fn check_isolation(lab: &Lab) {
    let first = lab.host(1);
    first.skep(&["network", "create", "other"]).ok();
    first
        .skep(&["network", "create", "--internal", "inner"])
        .ok();
    for (name, network) in [
        ("outsider", "other"),
        ("hidden", "inner"),
        ("peer", "inner"),
    ] {
        create(
            first,
            name,
            &["--network", network, "--mode", "global"],
            &["http", "80"],
        );
        wait_running(lab, first, name, 3);
    }
    let addresses = |service: &str, from: &str| {
        exec_in_service(lab, from, &["find", &format!("tasks.{service}")]).lines()
    };
    lab.wait_for("the names of all tasks are resolved", WAIT_LIMIT, || {
        addresses("web", "client").len() == 3 && addresses("hidden", "peer").len() == 3
    });
    let web = addresses("web", "client");
    let virtual_ip = exec_in_service(lab, "client", &["find", "web"]).ok();
    assert!(
        exec_in_service(lab, "peer", &["get", "hidden:80"]).is_ok(),
        "the service is not found on its own network"
    );
    assert!(
        !exec_in_service(lab, "outsider", &["find", "web"]).is_ok(),
        "the service is found on another network"
    );
    let reach = |from: &str, address: &str| {
        exec_in_service(lab, from, &["reach", &format!("{address}:80")]).is_ok()
    };
    for address in web.iter().chain([&virtual_ip]) {
        assert!(
            reach("client", address),
            "{address} is not reachable on the same network"
        );
        assert!(
            !reach("outsider", address),
            "{address} is reachable from another network"
        );
        assert!(
            !reach("hidden", address),
            "{address} is reachable from an internal network"
        );
    }
    let testbox = binary("testbox").display().to_string();
    for address in &web {
        // An external client routes packets for a task through each node.
        for host in lab.hosts() {
            lab.run_outside(&["ip", "route", "replace", address, "via", host.address()])
                .ok();
            let reaches = lab
                .run_outside(&[&testbox, "reach", &format!("{address}:80")])
                .is_ok();
            assert!(
                !reaches,
                "{address} is reachable from outside through {}",
                host.name()
            );
        }
        lab.run_outside(&["ip", "route", "del", address]).ok();
    }
    for name in ["outsider", "hidden", "peer"] {
        first.skep(&["service", "rm", name]).ok();
    }
}

/// `skep doctor` finds a new firewall rule, and deleted nftables rules are restored.
fn check_doctor(lab: &Lab) {
    let first = lab.host(1);
    let second = lab.host(2);
    let succeeds = || links_work(first);
    lab.wait_for("all connections work", WAIT_LIMIT, succeeds);

    // skep puts its own rules in front of a new firewall, so only a later rule can block its port.
    let unrelated = "INPUT -p udp --dport 9 -j DROP";
    second.shell(&format!("iptables -A {unrelated}")).ok();
    lab.wait_for("skep opens its port", WAIT_LIMIT, || {
        second.shell("iptables -S INPUT").ok().contains("7375")
    });

    let rule = "INPUT -p udp --dport 7375 -j DROP";
    second
        .run(&["sh", "-c", &format!("iptables -I {rule}")])
        .ok();
    lab.wait_for("the blocked port is reported", WAIT_LIMIT, || {
        let output = first.skep(&["doctor"]);
        let problem = format!("cannot reach {} on 7375/udp", second.name());
        !output.is_ok() && output.stdout.contains(&problem)
    });

    let undo = format!("iptables -D {rule}; iptables -D {unrelated}; nft delete table ip skep-10");
    second.shell(&undo).ok();
    let testbox = binary("testbox").display().to_string();
    let port = format!("{}:8080", second.address());
    lab.wait_for("the rules are restored", WAIT_LIMIT, || {
        lab.run_outside(&[&testbox, "reach", &port]).is_ok() && succeeds()
    });
}

fn check_encryption(lab: &Lab) {
    let first = lab.host(1);
    first
        .skep(&["network", "create", "--opt", "encrypted", "safe"])
        .ok();
    let flags = [
        "--network",
        "safe",
        "--mode",
        "global",
        "--publish",
        "8082:80",
    ];
    create(first, "safe", &flags, &["http", "80"]);
    wait_running(lab, first, "safe", 3);
    check_encrypted_tasks(lab);
    for host in lab.hosts() {
        let sent = host
            .run(&["cat", "/sys/class/net/wgskep/statistics/tx_packets"])
            .ok();
        assert!(
            sent.trim().parse::<u64>().is_ok_and(|it| it > 100),
            "{}: {sent}",
            host.name()
        );
    }
}

fn check_encrypted_tasks(lab: &Lab) {
    let testbox = binary("testbox").display().to_string();
    for host in lab.hosts() {
        let address = format!("{}:8082", host.address());
        let calls = Calls::read(&lab.run_outside(&[&testbox, "call", &address, "300", "500"]));
        calls.expect_equal_shares(3);
    }
}

fn check_restarted_daemons(lab: &Lab) {
    for host in lab.hosts() {
        host.kill_daemon(Signal::SIGKILL);
    }
    let testbox = binary("testbox").display().to_string();
    let address = format!("{}:8080", lab.host(2).address());
    let calls = Calls::read(&lab.run_outside(&[&testbox, "call", &address, "300", "500"]));
    calls.expect_equal_shares(3);
    lab.start_daemons();
    let first = lab.host(1);
    lab.wait_for("the tasks still run", WAIT_LIMIT, || {
        running(first, "web").len() == 3
    });
    check_names(lab);
}

fn check_cleanup(lab: &Lab, before: &[Vec<String>]) {
    for host in lab.hosts().collect::<Vec<_>>().into_iter().rev() {
        host.skep(&["leave", "--force"]).ok();
    }
    for (host, before) in lab.hosts().zip(before) {
        let mut left = Vec::new();
        let is_restored = |left: &mut Vec<(String, String)>| {
            let pairs = network_state(host).into_iter().zip(before.iter().cloned());
            *left = pairs.filter(|(now, before)| now != before).collect();
            left.is_empty()
        };
        if !std::iter::repeat_with(|| is_restored(&mut left))
            .take(POLLS_MAX)
            .any(|it| it)
        {
            panic!(
                "the network state of {} has changed: {left:#?}\n{}",
                host.name(),
                host.daemon_log(30)
            );
        }
    }
}
