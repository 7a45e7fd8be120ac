//! Managers with full or damaged disks: the daemon reports the cause and a remedy that works, and
//! the other managers continue.

use tests::cluster::{
    WAIT_LIMIT, boot, form, leader, reachable_managers, ready, status, token, wait_running,
};
use tests::hosts::{Daemon, Host, Lab, Signal};

const DATA: &str = "/var/lib/skep";
/// Enough for the database of a small cluster, but quickly filled.
const DISK: &str = "size=24m";
/// Each write has 3 kB. The first one that enlarges the database fails on a full disk.
const WRITES_MAX: usize = 2_000;

/// Writes through any running manager until `done`.
fn write_until(host: &Host, done: impl Fn() -> bool) {
    let value = "x".repeat(3_000);
    for number in 0..WRITES_MAX {
        if done() {
            return;
        }
        let label = format!("note={value}{number}");
        // Ignores errors, such as during an election.
        host.skep(&["node", "update", "--label-add", &label, "rasp1"]);
    }
    panic!("the disk did not fill up:\n{}", host.daemon_log(20));
}

/// First a follower's disk is full, then the leader's.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_manager_with_a_full_disk_keeps_its_tasks_and_recovers() {
    let lab = Lab::new("full", 3);
    for host in lab.hosts() {
        host.run(&["mkdir", "-p", DATA]).ok();
        host.run(&["mount", "-t", "tmpfs", "-o", DISK, "tmpfs", DATA])
            .ok();
    }
    form(&lab, 3);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--replicas",
        "3",
        "box:1",
        "ignore-term",
    ];
    lab.host(1).skep(&create).ok();
    wait_running(&lab, lab.host(1), "web", 3);
    let first = leader(lab.host(1)).expect("there is a leader");
    for index in [first % 3 + 1, first] {
        let host = lab.host(index);
        let observer = lab.host((first + 1) % 3 + 1);
        // `dd` fails when the disk is full.
        let fill = "dd if=/dev/zero of=/var/lib/skep/filler bs=64k 2>/dev/null";
        assert!(
            !host.run(&["sh", "-c", fill]).is_ok(),
            "the disk is not full"
        );
        write_until(observer, || {
            host.skep(&["node", "ls"]).stderr.contains("is full")
        });
        let log = host.daemon_log(40);
        assert!(
            log.contains("the disk that holds /var/lib/skep/store is full"),
            "{log}"
        );
        lab.wait_for("the other managers accept writes", WAIT_LIMIT, || {
            leader(observer).is_some_and(|it| it != index)
                && observer.skep(&["service", "scale", "-d", "web=4"]).is_ok()
        });
        lab.wait_for("its agent continues", WAIT_LIMIT, || ready(observer) == 3);
        host.run(&["rm", "/var/lib/skep/filler"]).ok();
        lab.wait_for("the manager is back", WAIT_LIMIT, || {
            ready(observer) == 3 && reachable_managers(observer) == 3
        });
        observer.skep(&["service", "scale", "-d", "web=3"]).ok();
        wait_running(&lab, host, "web", 3);
    }
}

/// Damages to the files of a killed manager.
const DAMAGES: [(&str, &str); 7] = [
    (
        "the end of the database is missing",
        r#"truncate -s -5000 "$1"/store/db"#,
    ),
    (
        "the end of the database is random",
        r#"
        size=$(stat -c %s "$1"/store/db)
        dd if=/dev/urandom of="$1"/store/db bs=1 count=4000 seek=$((size - 4000)) conv=notrunc"#,
    ),
    (
        "half of the database is missing",
        r#"truncate -s $(($(stat -c %s "$1"/store/db) / 2)) "$1"/store/db"#,
    ),
    (
        "the middle of the database is random",
        r#"
        half=$(($(stat -c %s "$1"/store/db) / 2))
        dd if=/dev/urandom of="$1"/store/db bs=1k count=100 seek=$((half / 1024)) conv=notrunc"#,
    ),
    ("the database is empty", r#": >"$1"/store/db"#),
    ("the database key is missing", r#"rm "$1"/store.key"#),
    (
        "the membership file is invalid",
        r#"echo garbage >"$1"/member.json"#,
    ),
];

/// After each damage the manager either continues, or reports a remedy that works.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_manager_with_damaged_files_recovers_or_reports_a_remedy() {
    let lab = boot("damage", 3);
    form(&lab, 3);
    let manager = lab.host(1);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--replicas",
        "3",
        "box:1",
        "ignore-term",
    ];
    manager.skep(&create).ok();
    wait_running(&lab, manager, "web", 3);
    let host = lab.host(3);
    let nodes = manager.skep(&["node", "ls", "-q"]).ok();
    for (what, script) in DAMAGES {
        host.kill_daemon(Signal::SIGKILL);
        host.run(&["sh", "-ec", script, "sh", DATA]).ok();
        // Printed if the test fails later.
        eprintln!("{what}");
        if script.contains("member.json") {
            rejoin_with_token(&lab, host);
        } else {
            host.start_daemon(Daemon::Full);
            if host
                .skep(&["node", "ls"])
                .stderr
                .contains("run `skep rejoin --replace-state`")
            {
                host.skep(&["rejoin", "--replace-state"]).ok();
            }
        }
        lab.wait_for(what, WAIT_LIMIT, || {
            ready(manager) == 3 && reachable_managers(manager) == 3
        });
        manager.skep(&["service", "scale", "-d", "web=5"]).ok();
        wait_running(&lab, host, "web", 5);
        manager.skep(&["service", "scale", "-d", "web=3"]).ok();
        wait_running(&lab, host, "web", 3);
    }
    assert_eq!(host.skep(&["node", "ls", "-q"]).ok(), nodes);
}

fn rejoin_with_token(lab: &Lab, host: &Host) {
    let manager = lab.host(1);
    let error = host.skep(&["daemon"]).refused();
    assert!(
        error.contains("delete it, start skep and run `skep rejoin`"),
        "{error}"
    );
    host.run(&["rm", "/var/lib/skep/member.json"]).ok();
    host.start_daemon(Daemon::Full);
    assert!(host.skep(&["rejoin"]).refused().contains("--manager-token"));
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(manager, host.name()) == "Down"
    });
    let rejoin = |role| {
        host.skep(&[
            "rejoin",
            "--manager-token",
            &token(manager, role),
            manager.address(),
        ])
    };
    assert!(
        rejoin("worker")
            .refused()
            .contains("the token for managers")
    );
    rejoin("manager").ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_only_manager_continues_with_its_reserve() {
    let lab = boot("reserve", 1);
    let host = lab.host(1);
    host.run(&["mkdir", "-p", DATA]).ok();
    host.run(&["mount", "-t", "tmpfs", "-o", "size=80m", "tmpfs", DATA])
        .ok();
    form(&lab, 1);
    host.run(&["dd", "if=/dev/zero", "of=/var/lib/skep/filler", "bs=64k"]);
    write_until(host, || host.daemon_log(40).contains("is full"));
    lab.wait_for("the manager is back", WAIT_LIMIT, || {
        host.skep(&["service", "create", "-d", "--name", "web", "box:1"])
            .is_ok()
    });
    wait_running(&lab, host, "web", 1);
}
