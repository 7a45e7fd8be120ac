//! Nodes that get new IP addresses, as from a new router.

use std::time::Instant;
use tests::calls::wait_answering;
use tests::cluster::{WAIT_LIMIT, boot, form, reachable_managers, ready, skep};
use tests::hosts::Lab;

const CREATE: &str = "service create -q --name web --mode global -p 8080:80 box:1 http 80";

fn wait_recovered(lab: &Lab, managers: usize, what: &str) {
    let (started, count) = (Instant::now(), lab.hosts().count());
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
    wait_recovered(&lab, 3, "a manager and a worker have swapped their addresses");
}

#[test]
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
