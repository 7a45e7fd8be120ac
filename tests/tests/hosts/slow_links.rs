//! Nodes behind NAT, a VPN or a slow link.

mod places;

use tests::calls::{call_host, wait_answering};
use tests::cluster::{WAIT_LIMIT, boot, containers, form, leader, ready, skep, token};
use tests::hosts::Daemon;

const ON_WORKER: &str = "--constraint node.hostname==rasp2";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn large_requests_pass_a_small_mtu_without_icmp() {
    let lab = boot("smallmtu", 2);
    for host in lab.hosts() {
        host.shell("ip link set eth0 mtu 1280").ok();
        host.shell("iptables -A OUTPUT -p icmp --icmp-type fragmentation-needed -j DROP")
            .ok();
    }
    form(&lab, 1);

    let manager = lab.host(1);
    manager
        .shell(&format!(
            "skep service create --name web -p 8080:80 {ON_WORKER} box:1 http 80"
        ))
        .ok();

    let url = format!("{}:8080", manager.address());
    let request = |header: &str| lab.run_outside(&["curl", "-sSf", "-m", "10", "-H", header, &url]);
    lab.wait_for("a small request passes", WAIT_LIMIT, || {
        request("a: b").is_ok()
    });
    request(&format!("a: {}", "b".repeat(8_000))).ok();
}

/// The transfer takes longer than a lease, and than any limit for the answer to a heartbeat.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn large_configs_arrive_in_one_session_and_end_no_lease() {
    let lab = boot("slowlink", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);

    manager
        .shell(&format!(
            "skep service create --name db --at-most-one {ON_WORKER} box:1 sleep"
        ))
        .ok();
    let observe = || {
        let sessions = worker
            .daemon_log(1_000)
            .matches("connected to the leader")
            .count();
        (sessions, containers(worker, "db"))
    };

    let mut create = format!("skep service create --name web {ON_WORKER}");
    for number in 0..6 {
        manager
            .shell(&format!(
                "head -c 1000000 /dev/urandom | skep config create c{number} -"
            ))
            .ok();
        create += &format!(" --config c{number}");
    }

    let before = observe();
    manager
        .shell("tc qdisc add dev eth0 root tbf rate 2mbit burst 32kb latency 200ms")
        .ok();
    manager.shell(&format!("{create} box:1 sleep")).ok();
    assert_eq!(observe(), before);
}

/// The leader sends the config to the other managers, and then to all agents. The queue of its link
/// has room for a second of packets, and a heartbeat that is so late means a failure.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_transfer_does_not_delay_the_heartbeats_on_its_link() {
    let lab = boot("bloat", 4);
    form(&lab, 3);
    let first_leader = leader(lab.host(1)).expect("there is a leader");
    let host = lab.host(first_leader);

    // The connections have seen a fast link before.
    let create_config = |name: &str| {
        let random = "head -c 480000 /dev/urandom";
        host.shell(&format!("{random} | skep config create {name} -"))
            .ok();
        let service = format!("--name {name} --mode global --config {name} box:1 sleep");
        host.shell(&format!("skep service create {service}")).ok();
    };
    create_config("fast");

    host.shell("tc qdisc add dev eth0 root tbf rate 1500kbit burst 16kb latency 1s")
        .ok();
    create_config("slow");

    let events = host.shell("skep events").ok();
    assert!(!events.contains(" down "), "{events}");
    assert_eq!(leader(host), Some(first_leader));
}

/// The state would need a minute.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_manager_that_is_receiving_the_state_says_so() {
    let lab = boot("slowjoin", 2);
    form(&lab, 1);
    let leader = lab.host(1);

    for number in 0..4 {
        let random = "head -c 1000000 /dev/urandom";
        leader
            .shell(&format!("{random} | skep config create c{number} -"))
            .ok();
    }
    leader
        .shell("tc qdisc add dev eth0 root tbf rate 512kbit burst 16kb latency 100ms")
        .ok();
    skep(&lab, "node promote rasp2").ok();

    lab.wait_for("the new manager explains itself", WAIT_LIMIT, || {
        let status = lab.host(2).skep(&["status"]);
        status.stderr.contains("is still receiving the state")
    });
}

/// The configs would need five minutes.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_node_that_waits_for_configs_routes_to_the_tasks_of_an_update() {
    let lab = boot("slowmap", 2);
    form(&lab, 1);
    let manager = lab.host(1);

    let on_manager = "--constraint node.hostname==rasp1";
    let web = format!("service create --name web -p 8080:80 {on_manager} box:1 http 80");
    skep(&lab, &web).ok();

    let mut large = format!("service create -d --name large {ON_WORKER}");
    for number in 0..20 {
        let random = "head -c 1000000 /dev/urandom";
        manager
            .shell(&format!("{random} | skep config create c{number} -"))
            .ok();
        large += &format!(" --config c{number}");
    }

    manager
        .shell("tc qdisc add dev eth0 root tbf rate 512kbit burst 16kb latency 100ms")
        .ok();
    skep(&lab, &format!("{large} box:1 sleep")).ok();
    skep(&lab, "service update --force web").ok();

    lab.wait_for("the worker reaches the new task", WAIT_LIMIT, || {
        call_host(&lab, 2, 8080, 3, 10).failed == 0
    });
    assert_eq!(containers(lab.host(2), "large"), [""; 0]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn join_recognizes_nat_and_an_address_that_is_taken() {
    let lab = boot("joinnat", 3);
    form(&lab, 2);
    let [leader, follower, machine] = [1, 2, 3].map(|it| lab.host(it));
    machine.shell("skep leave").ok();

    // The other hosts must not hear of its private addresses.
    machine
        .shell("sysctl net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2")
        .ok();

    // The machine is its own router. The follower passes on what it sees to the leader.
    let join_from = |private: &str| {
        let public = machine.address();
        let manager = follower.address();
        let behind_nat = format!(
            "ip addr add {private}/32 dev lo
             ip route replace {manager}/32 dev eth0 src {private}
             iptables -t nat -A POSTROUTING -s {private} -o eth0 -j SNAT --to-source {public}"
        );
        machine.shell(&behind_nat).ok();

        let token = token(leader, "worker");
        machine
            .skep(&["join", "--no-doctor", "--token", &token, manager])
            .refused()
    };

    let behind_nat = join_from("192.168.1.2");
    assert!(behind_nat.contains("is behind NAT"), "{behind_nat}");
    assert!(behind_nat.contains(machine.address()), "{behind_nat}");

    let duplicate = join_from(leader.address());
    assert!(
        duplicate.contains("is the address of node rasp1"),
        "{duplicate}"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_machine_with_one_to_one_nat_works_and_its_plain_tunnel_is_reported() {
    const PUBLIC: &str = "198.18.0.1";

    let lab = boot("cloudnat", 2);
    let [cloud, other] = [1, 2].map(|it| lab.host(it));
    let private = cloud.address();
    let outside = other.address();

    // The switch is the provider's router.
    let rules = [
        format!("ip saddr {private} ip daddr {outside} ip saddr set {PUBLIC}"),
        format!("ip saddr {outside} ip daddr {private} drop"),
        format!("ip daddr {PUBLIC} ip daddr set {private}"),
    ];
    for rule in rules {
        let command = format!("add rule bridge lab forward {rule}");
        lab.run_outside(&["nft", &command]).ok();
    }
    other
        .shell(&format!("ip route add {PUBLIC} via {private}"))
        .ok();

    lab.hosts().for_each(|it| it.start_daemon(Daemon::Full));
    cloud
        .skep(&["init", "--no-doctor", "--advertise-addr", PUBLIC])
        .ok();
    let token = token(cloud, "worker");
    other
        .skep(&["join", "--no-doctor", "--token", &token, PUBLIC])
        .ok();
    lab.wait_for("both are ready", WAIT_LIMIT, || ready(cloud) == 2);

    skep(
        &lab,
        "service create --name web --mode global -p 8080:80 box:1 http 80",
    )
    .ok();
    wait_answering(&lab, 1, 8080, 2);
    wait_answering(&lab, 2, 8080, 2);

    let status = cloud.shell("skep status || true").ok();
    assert!(
        status.contains("crosses the internet unencrypted"),
        "{status}"
    );
}
