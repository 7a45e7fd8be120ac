//! `apt purge` and `skep leave`: a host is afterwards as it was before, except for its volumes.

use crate::install::{isolate_dpkg, package};
use crate::networks::network_state;
use crate::sandbox::start_in_sandbox;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form_started, reachable_managers, ready, reason, skep,
    wait_running,
};
use tests::hosts::{Daemon, Host, Lab, Output, Signal};

const VOLUME_NOTE: &str = "these volumes with their data: data, web-anonymous-cache.";
const ANONYMOUS_NOTE: &str = "Anonymous volumes stay too (1 on this machine).";

/// Everything on a host that skep could change, line by line. Each line starts with its kind.
fn snapshot(host: &Host) -> Vec<String> {
    let commands = [
        ("container", "docker ps --all --format '{{.Names}}'"),
        ("iptables", "iptables-save | grep '^-A'"),
        (
            "sysctl",
            "sysctl -a -r '^net.ipv4.conf.(all|default|lo|eth0)'",
        ),
        ("port", "ss -Hlntu | awk '{print $1, $5}'"),
        ("mount", "findmnt --list --noheadings --output TARGET"),
        (
            "process",
            "ps -e -o comm= | grep -E 'skep|exe|program|testbox'",
        ),
        ("group", "getent group skep"),
        (
            "file",
            "find /run /var/lib /etc /usr/bin -xdev -path '*skep*'",
        ),
    ];

    let mut lines = Vec::new();
    for (kind, command) in commands {
        let output = host.run(&["sh", "-c", command]);
        assert_ne!(output.code, 127, "a program is missing: {command}");
        lines.extend(output.stdout.lines().map(|it| format!("{kind} {it}")));
    }
    for state in network_state(host) {
        // The kernel sets this flag of Docker's own bridge with a delay.
        let state = state.replace("linkdown ", "");
        lines.extend(state.lines().map(|it| format!("network {it}")));
    }
    lines
}

/// The lines that a host has gained (`+`) or lost (`-`).
fn changes(host: &Host, before: &[String]) -> Vec<String> {
    let now = snapshot(host);
    let added = now.iter().filter(|it| !before.contains(it));
    // A host inherits the mounts of this machine, which disappear when other tests end.
    let removed = before
        .iter()
        .filter(|it| !now.contains(it) && !it.starts_with("mount "));

    let added = added.map(|it| format!("+ {it}"));
    added.chain(removed.map(|it| format!("- {it}"))).collect()
}

/// Gives every host a task with all kinds of resources, and an at-most-one task.
fn run_workload(lab: &Lab) {
    let first = lab.host(1);
    first
        .shell(
            "skep network create --opt encrypted safe
            echo confidential | skep secret create password -
            echo setting | skep config create settings -
            skep service create -d --name web --mode global --network safe --publish 8080:80 \
                --secret password --config settings --mount source=data,target=/data \
                --mount target=/cache --volume-policy data=none box:1 http 80",
        )
        .ok();
    for host in lab.hosts() {
        let name = host.name();
        let create = format!(
            "service create -d --name on-{name} --at-most-one --constraint node.hostname=={name} \
             box:1 sleep"
        );
        skep(lab, &create).ok();
    }

    wait_running(lab, first, "web", lab.hosts().count());
    for host in lab.hosts() {
        wait_running(lab, first, &format!("on-{}", host.name()), 1);
        host.shell("docker volume create").ok();
        host.shell("for it in /var/lib/docker/volumes/*/_data; do echo precious >$it/file; done")
            .ok();
    }
}

/// Proves that the snapshots would show what is left.
fn assert_workload_is_visible(host: &Host, before: &[String]) {
    let changes = changes(host, before).join("\n");
    let expected = [
        "+ container web.",
        "+ iptables -A DOCKER-USER",
        "+ sysctl net.ipv4.conf.all.send_redirects = 0",
        "+ port tcp 0.0.0.0:5399",
        "+ mount /run/skep/files",
        "+ process exe",
        "+ file /run/skep/network-keys",
        "+ file /var/lib/skep/identity/node.pem",
        "+ network wgskep",
        "+ network table ip skep",
    ];
    for line in expected {
        assert!(changes.contains(line), "no `{line}` in:\n{changes}");
    }
}

#[track_caller]
fn assert_restored(host: &Host, before: &[String], output: &Output) {
    assert!(output.is_ok(), "{output:?}");
    assert_eq!(changes(host, before), [""; 0], "{output:?}");

    assert!(output.stdout.contains(VOLUME_NOTE), "{output:?}");
    assert!(output.stdout.contains(ANONYMOUS_NOTE), "{output:?}");
    assert_data_is_kept(host);
}

/// The workload has two named volumes and an anonymous one on each host.
#[track_caller]
fn assert_data_is_kept(host: &Host) {
    let kept = host.shell("cat /var/lib/docker/volumes/*/_data/file");
    assert_eq!(kept.lines(), ["precious"; 3]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_purge_restores_the_host() {
    let lab = boot("purge", 4);
    let packages = package(&lab);
    for host in lab.hosts() {
        isolate_dpkg(&lab, host);
        host.shell("mount -o remount,noexec /run").ok();
    }
    let before: Vec<Vec<String>> = lab.hosts().map(snapshot).collect();

    for host in lab.hosts() {
        host.shell(&format!("dpkg -i {packages}/skep_*.deb")).ok();
        lab.wait_for("the daemon listens", WAIT_LIMIT, || {
            host.shell("test -S /run/skep/skep.sock").is_ok()
        });
    }
    form_started(&lab, 2, Daemon::Full);
    run_workload(&lab);
    assert_workload_is_visible(lab.host(3), &before[2]);

    check_replacing_the_program(&lab, &packages);
    check_purge_of_a_worker(&lab, &before[2]);
    check_purge_of_a_removed_manager(&lab, &before[1]);

    let only_manager = lab.host(1).shell("dpkg -P skep");
    assert_restored(lab.host(1), &before[0], &only_manager);
    assert!(
        only_manager.stderr.contains("the cluster has ended"),
        "{only_manager:?}"
    );

    // This worker has no manager any more, and its daemon has crashed.
    let without_managers = lab
        .host(4)
        .shell("kill -9 $(cat /run/unit.pid); dpkg -P skep");
    assert_restored(lab.host(4), &before[3], &without_managers);
}

/// apt removes one package before it installs the other, and may purge the first one later.
fn check_replacing_the_program(lab: &Lab, packages: &str) {
    let host = lab.host(3);
    let running = containers(host, "web");

    let replace = format!("dpkg -r skep; dpkg -i {packages}/skep-agent_*.deb; dpkg -P skep");
    let replaced = host.shell(&replace).ok();
    assert!(
        replaced.contains("/usr/bin/skep-agent has taken it over"),
        "{replaced}"
    );
    lab.wait_for("skep-agent has connected", WAIT_LIMIT, || {
        let logs = lab
            .host(1)
            .skep(&["exec", "on-rasp3", "/testbox", "hostname"]);
        logs.is_ok() && ready(lab.host(1)) == 4
    });

    assert_eq!(containers(host, "web"), running);
    host.shell("test ! -e /var/lib/skep-removed; getent group skep")
        .ok();
}

fn check_purge_of_a_worker(lab: &Lab, before: &[String]) {
    // A copy of the command line is not another installation.
    let purge = "touch /usr/bin/skep; dpkg -P skep-agent; rm /usr/bin/skep";
    let output = lab.host(3).shell(purge);

    assert_restored(lab.host(3), before, &output);
    assert!(!output.stderr.contains("warning: "), "{output:?}");
    assert_eq!(reason(lab.host(1), "rasp3"), "it left the cluster");
    skep(lab, "node rm rasp3").ok();
}

/// It is one of two managers, so the other one has no quorum unless it gives up its vote.
fn check_purge_of_a_removed_manager(lab: &Lab, before: &[String]) {
    let host = lab.host(2);
    let running = containers(host, "web");
    host.shell("dpkg -r skep; test ! -e /usr/bin/skep").ok();
    assert_eq!(containers(host, "web"), running);

    let output = host.shell("dpkg -P skep");

    assert_restored(host, before, &output);
    assert!(!output.stderr.contains("warning: "), "{output:?}");
    lab.wait_for("the other manager has a quorum", WAIT_LIMIT, || {
        skep(lab, "node rm rasp2").is_ok()
    });
    assert_eq!(reachable_managers(lab.host(1)), 1);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn leaving_restores_the_host_or_says_what_is_left() {
    let lab = boot("leave", 3);
    for host in lab.hosts() {
        start_in_sandbox(host);
        // Only a purge deletes this folder, and the list of the images that stay.
        host.shell("cd /var/lib/skep; mkdir identity; touch images")
            .ok();
    }
    let before: Vec<Vec<String>> = lab.hosts().map(snapshot).collect();

    form_started(&lab, 1, Daemon::Full);
    run_workload(&lab);
    assert_workload_is_visible(lab.host(2), &before[1]);

    let worker = lab.host(2).skep(&["leave"]);
    assert_restored(lab.host(2), &before[1], &worker);
    assert_eq!(worker.stderr, "");

    check_leaving_without_the_engine(lab.host(3), &before[2]);

    let manager = lab.host(1).skep(&["leave", "--force"]);
    assert_restored(lab.host(1), &before[0], &manager);
    assert!(
        manager.stderr.contains("the cluster has ended"),
        "{manager:?}"
    );

    check_a_new_cluster_keeps_the_data(&lab);
}

/// The agent looks for unused anonymous volumes when it starts, and after it removes a container.
fn check_a_new_cluster_keeps_the_data(lab: &Lab) {
    let host = lab.host(1);
    host.skep(&["init", "--no-doctor", "--advertise-addr", host.address()])
        .ok();
    skep(
        lab,
        "service create -d --name new --replicas 2 --mount target=/cache box:1 sleep",
    )
    .ok();
    wait_running(lab, host, "new", 2);

    skep(lab, "service rm new").ok();
    lab.wait_for("only the volume of new.2 is removed", WAIT_LIMIT, || {
        host.shell("docker volume ls -q").lines().len() == 4
    });
    assert_data_is_kept(host);
}

/// The containers outlive an engine that was killed.
fn check_leaving_without_the_engine(host: &Host, before: &[String]) {
    host.kill_engine(Signal::SIGKILL);

    let output = host.skep(&["leave"]);

    assert!(output.is_ok(), "{output:?}");
    assert!(
        output.stderr.contains("containers and networks are left"),
        "{output:?}"
    );
    let left = changes(host, before).join("\n");
    for removed in [
        "+ file",
        "+ port",
        "/run/skep",
        "wgskep",
        "table ip",
        "process exe",
    ] {
        assert!(!left.contains(removed), "`{removed}` is left:\n{left}");
    }
    // The at-most-one task has ended, because another node may start its replacement.
    let tasks = host.shell("ps -e -o args= | grep ^/testbox").lines();
    assert_eq!(tasks, ["/testbox http 80"]);

    let refusal = host.skep(&["purge", "--yes"]).refused();
    assert!(refusal.contains("stop it first"), "{refusal}");

    host.kill_daemon(Signal::SIGTERM);
    host.start_engine();
    let purged = host.skep(&["purge", "--yes"]).ok();
    assert!(purged.contains(VOLUME_NOTE), "{purged}");
    let mut left = changes(host, before);
    left.retain(|it| it.starts_with('+'));
    assert_eq!(left, [""; 0]);
}
