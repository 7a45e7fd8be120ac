//! The proxy and a floating address under the real units.

use super::packages;
use crate::cluster::{manager, wait_working, worker};
use crate::lab::{Lab, wait_for};
use crate::machine::Machine;

const ADDRESS: &str = "192.168.1.50";
const CREATE: &str = "skep service create -q --name site --mode global \
    --domain site.local,allow=cluster --stop-signal SIGKILL \
    box:1 sh -c 'echo site >/index.html; exec httpd -f -p 80 -h /'";

pub(super) fn upgrade_and_drain(lab: &Lab<'_>) {
    let manager = manager(lab);
    let worker = worker(lab);
    manager
        .shell(&format!("skep address add {ADDRESS}; {CREATE}"))
        .ok();

    // The worker's own proxy answers it at the floating address, so it also visits the manager.
    let addresses = format!("{ADDRESS} {}", manager.address());
    let request = "curl -sSfk -m 60 --resolve site.local:443:$it https://site.local";
    let round = format!("for it in {addresses}; do {request} || echo failed; sleep 0.2; done");
    wait_for("the site answers", || {
        worker.shell(&round).stdout.lines().eq(["site", "site"])
    });

    let visits = format!("for _ in $(seq 2500); do {round}; done");
    worker.write_file("/run/visits", &visits);
    worker
        .shell("rm -f /run/pages; systemd-run --unit visits -p StandardOutput=append:/run/pages bash /run/visits")
        .ok();

    packages::upgrade(lab);
    for machine in &lab.machines {
        wait_for("only the new proxy runs", || {
            let programs =
                "for it in $(pgrep -u 65521 -f 'serve-domain[s]'); do readlink /proc/$it/exe; done";
            let programs = machine.shell(programs).stdout;
            programs.lines().count() == 1 && !programs.contains("deleted")
        });
    }

    manager.shell("ip -br addr | grep ^ipskep").ok();

    // The rule of the hand-over may be gone before the test looks: it is removed when the previous
    // holder misses heartbeats, as an emulated machine does during a drain.
    record_new_rules(worker);
    manager
        .shell("skep node update --yes --availability drain rasp1")
        .ok();
    wait_for(
        "the worker holds the address, and passes older connections on",
        || {
            worker
                .shell("ip -br addr | grep ^ipskep && grep 'dup to' /run/rules")
                .is_ok()
        },
    );

    let pages = worker
        .shell("sleep 10; systemctl stop visits rules; sort /run/pages | uniq -c")
        .ok();
    println!("  answers: {}", pages.trim());
    assert!(
        pages.lines().all(|it| it.ends_with(" site")) && !pages.is_empty(),
        "{pages}"
    );

    manager
        .shell("skep node update --availability active rasp1")
        .ok();
    manager
        .shell(&format!("skep service rm site; skep address rm {ADDRESS}"))
        .ok();
    wait_working(lab);
}

/// Starts the unit `rules`, which writes each new rule of nftables to `/run/rules`.
fn record_new_rules(machine: &Machine) {
    let monitor = "-p StandardOutput=truncate:/run/rules stdbuf -oL nft monitor new rules";
    machine
        .shell(&format!("systemd-run --unit rules {monitor}"))
        .ok();

    // The monitor misses the rules that come while it starts.
    let probe = "nft 'add table probe; add chain probe probe; add rule probe probe counter'
        nft delete table probe
        grep probe /run/rules";
    wait_for("the monitor records rules", || machine.shell(probe).is_ok());
}
