//! Nodes that get new IP addresses, as from a new router.

use std::time::Instant;
use tests::calls::{Calls, exec_in_service, wait_answering};
use tests::cluster::{WAIT_LIMIT, boot, form, reachable_managers, ready, skep};
use tests::hosts::{Lab, binary};

const CREATE: &str = "service create -q --name web --mode global -p 8080:80 box:1 http 80";

fn wait_recovered(lab: &Lab, managers: usize, what: &str) {
    let started = Instant::now();
    let count = lab.hosts().count();
    lab.wait_for(what, 2 * WAIT_LIMIT, || {
        lab.hosts().all(|host| {
            let node = skep(lab, &format!("node inspect {}", host.name())).stdout;
            node.contains(&format!("\"Addr\": \"{}\"", host.current_address()))
        }) && (ready(lab.host(1)), reachable_managers(lab.host(1))) == (count, managers)
    });
    wait_answering(lab, count, 8080, count);
    eprintln!("{what}: {:.1?}", started.elapsed());
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_cluster_continues_with_new_addresses() {
    let lab = boot("new-addresses", 5);
    form(&lab, 3);
    skep(&lab, CREATE).ok();
    for host in lab.hosts() {
        host.change_address(&format!("192.168.77.{}", host.index()));
    }
    wait_recovered(&lab, 3, "all nodes are in a new subnet");
    lab.host(1).change_address("192.168.77.4");
    lab.host(4).change_address("192.168.77.1");
    wait_recovered(
        &lab,
        3,
        "a manager and a worker have swapped their addresses",
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_single_node_starts_without_its_address() {
    let lab = boot("new-address", 1);
    form(&lab, 1);
    skep(&lab, CREATE).ok();
    let reboot = |address| {
        lab.power_off(1);
        lab.host(1).change_address(address);
        lab.power_on(1);
    };
    reboot("192.168.77.1");
    wait_recovered(&lab, 1, "the node has booted with a new address");
    reboot("");
    wait_answering(&lab, 1, 8080, 1);
    lab.host(1).change_address("192.168.78.1");
    wait_recovered(&lab, 1, "the router has booted later than the node");
}

/// As if the nodes had joined a VPN.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn published_ports_work_on_addresses_that_nodes_get_later() {
    let lab = boot("second-addresses", 2);
    form(&lab, 1);
    skep(&lab, CREATE).ok();
    let client = "--name client --constraint node.hostname==rasp1 -p 8081:80 box:1 http 80";
    skep(&lab, &format!("service create -q {client}")).ok();

    for host in lab.hosts() {
        host.shell(&format!(
            "ip addr add 192.168.78.{}/24 dev eth0",
            host.index()
        ))
        .ok();
    }

    let testbox = binary("testbox").display().to_string();
    let call = ["call", "192.168.78.2:8080", "100", "200"];
    let from_node = || Calls::read(&lab.host(1).run(&[&[&*testbox], &call[..]].concat()));
    lab.wait_for("all requests are answered", WAIT_LIMIT, || {
        let failed = from_node().failed;
        eprintln!("{failed} of 100 requests failed");
        failed == 0
    });
    from_node().expect_equal_shares(2);
    Calls::read(&exec_in_service(&lab, "client", &call)).expect_equal_shares(2);
}
