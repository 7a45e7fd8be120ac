//! What protects a cluster if a manager's disk is stolen: autolock, and a rotation of the CA.

use tests::calls::{call_published_port, wait_answering};
use tests::cluster::{WAIT_LIMIT, boot, containers, form, reachable_managers, ready, skep, token};
use tests::hosts::{Daemon, Host, Lab, Output, Signal, binary};

/// Finds the private keys in certificates and backups, and the 32 bytes of the database key.
const CLEAR_KEYS: &str =
    "cd /var/lib/skep; grep -rl 'PRIVATE KEY' .; find . -name store.key -size 32c";

fn clear_keys(host: &Host) -> usize {
    host.run(&["sh", "-c", CLEAR_KEYS]).lines().len()
}

/// The lock is removed after all keys are decrypted, so a restart before that still needs its key.
fn wait_without_lock(lab: &Lab, host: &Host) {
    lab.wait_for("the lock is removed", WAIT_LIMIT, || {
        !host.run(&["test", "-e", "/var/lib/skep/autolock"]).is_ok()
    });
}

fn unlock(host: &Host, key: &str) -> Output {
    host.run_with_input(
        &[&binary("skep").display().to_string(), "unlock"],
        key.as_bytes(),
    )
}

fn restart(host: &Host) {
    host.kill_daemon(Signal::SIGKILL);
    host.start_daemon(Daemon::Full);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn managers_start_only_with_the_unlock_key() {
    let lab = boot("autolock", 2);
    form(&lab, 2);
    let first = lab.host(1);
    let second = lab.host(2);
    let wait_clear_keys = |host, count| {
        lab.wait_for("the key files are converted", WAIT_LIMIT, || {
            clear_keys(host) == count
        });
    };
    skep(
        &lab,
        "service create -q --name web --mode global -p 8080:80 box:1 http 80",
    )
    .ok();
    first.run(&["mkdir", "/var/lib/skep/backups"]).ok();
    skep(
        &lab,
        "backup save --no-passphrase /var/lib/skep/backups/daily-1.backup",
    )
    .ok();
    skep(&lab, "autolock on").ok();
    lab.hosts().for_each(|it| wait_clear_keys(it, 0));
    let header = first
        .run(&["head", "-n1", "/var/lib/skep/backups/daily-1.backup"])
        .ok();
    assert_eq!(header, "skep backup 1, encrypted");

    let old = skep(&lab, "autolock -q").ok();
    let lock_file = ["cksum", "/var/lib/skep/autolock"];
    let before: Vec<String> = lab.hosts().map(|it| it.run(&lock_file).ok()).collect();
    let rotation = skep(&lab, "autolock -q --rotate");
    assert!(rotation.stderr.contains("keep the previous key"));
    let key = rotation.ok();
    lab.wait_for("both managers have the new key", WAIT_LIMIT, || {
        lab.hosts()
            .all(|it| !before.contains(&it.run(&lock_file).ok()))
    });
    for host in lab.hosts() {
        // The daemon answers after it has converted the backups too.
        host.skep(&["version"]).ok();
        lab.power_off(host.index());
        lab.power_on(host.index());
    }
    for command in ["node ls", "init", "leave"] {
        assert!(
            skep(&lab, command).refused().contains("run `skep unlock`"),
            "{command}"
        );
    }
    assert!(
        unlock(first, &old)
            .refused()
            .contains("the unlock key is wrong")
    );
    lab.hosts().for_each(|it| drop(unlock(it, &key).ok()));
    wait_answering(&lab, 1, 8080, 2);

    // A worker has no unlock key, and starts without one.
    lab.wait_for("it is demoted", WAIT_LIMIT, || {
        skep(&lab, "node demote rasp2").is_ok()
    });
    wait_clear_keys(second, 1);
    wait_without_lock(&lab, second);
    restart(second);
    assert_eq!(unlock(second, "").ok(), "This node is not locked.");

    // A new manager never writes its keys unencrypted.
    second.skep(&["leave"]).ok();
    skep(&lab, "node rm --force rasp2").ok();
    second
        .skep(&["join", "--token", &token(first, "manager"), first.address()])
        .ok();
    assert_eq!(clear_keys(second), 0);
    lab.wait_for("there are two managers", WAIT_LIMIT, || {
        reachable_managers(first) == 2
    });

    skep(&lab, "swarm update --autolock=false").ok();
    wait_clear_keys(first, 3);
    wait_without_lock(&lab, first);
    restart(first);
    lab.wait_for("both nodes are ready", WAIT_LIMIT, || ready(first) == 2);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn no_request_fails_during_a_rotation_of_the_ca() {
    let lab = boot("ca-rotation", 3);
    form(&lab, 2);
    let first = lab.host(1);
    skep(
        &lab,
        "service create -q --name web --mode global -p 8080:80 box:1 http 80",
    )
    .ok();
    wait_answering(&lab, 3, 8080, 3);
    let running = || {
        lab.hosts()
            .map(|it| containers(it, "web"))
            .collect::<Vec<_>>()
    };
    let authority = skep(&lab, "ca").ok();
    let old_token = token(first, "worker");
    let before = running();
    assert!(skep(&lab, "ca --rotate").refused().contains("add --yes"));
    let calls = call_published_port(&lab, &[3], 8080, 400, || {
        drop(skep(&lab, "ca --rotate -y").ok())
    });
    assert_eq!(calls.failed, 0, "{}", calls.output);
    assert!(skep(&lab, "ca").ok() != authority && token(first, "worker") != old_token);
    assert_eq!(
        (running(), ready(first), reachable_managers(first)),
        (before, 3, 2)
    );
}
