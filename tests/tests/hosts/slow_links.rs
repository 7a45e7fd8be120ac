//! Nodes behind a VPN or a slow link.

use tests::cluster::{WAIT_LIMIT, boot, form};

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
