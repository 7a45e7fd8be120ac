//! Tests of the simulated hosts themselves, which all other `hosts_` tests need.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tests::hosts::{Lab, Signal};
use tests::images::testbox;

const WAIT_LIMIT: Duration = Duration::from_secs(20);

fn listed(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .expect("the program is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn wait_reaches(lab: &Lab, expected: &[(usize, usize, bool)]) {
    for &(from, to, reached) in expected {
        let what = format!("rasp{from} reaches rasp{to}: {reached}");
        lab.wait_for(&what, WAIT_LIMIT, || {
            lab.host(from).reaches(lab.host(to).address()) == reached
        });
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_host_keeps_its_disk_after_a_power_failure() {
    let lab = Lab::new("smoke", 2);
    assert_eq!(lab.host(1).run(&["hostname"]).ok(), "rasp1");
    assert_eq!(lab.host(2).run(&["hostname"]).ok(), "rasp2");

    lab.load_image(&testbox("box:1").archive());
    let output = lab
        .host(1)
        .docker(&["run", "--rm", "box:1", "print", "hello"])
        .ok();
    assert_eq!(output, "hello");
    let code = lab
        .host(2)
        .docker(&["run", "--rm", "box:1", "exit", "7"])
        .code;
    assert_eq!(code, 7, "the exit code of the container");

    lab.host(1)
        .docker(&["run", "--detach", "--name", "stays", "box:1", "ignore-term"])
        .ok();
    lab.host(1).write_file("/var/lib/note", b"on the disk");
    lab.host(1).write_file("/run/note", b"in memory");
    assert!(
        !lab.host(2).run(&["cat", "/var/lib/note"]).is_ok(),
        "hosts share a disk"
    );
    assert!(
        !Path::new("/var/lib/note").exists(),
        "a host has changed this machine's disk"
    );

    lab.power_off(1);
    assert!(!lab.host(1).is_on() && !lab.host(1).engine_answers());
    assert!(!lab.reaches_from_outside(1));
    lab.power_on(1);
    assert!(lab.reaches_from_outside(1));
    assert_eq!(lab.host(1).read_file("/var/lib/note"), "on the disk");
    assert!(
        !lab.host(1).run(&["cat", "/run/note"]).is_ok(),
        "`/run` has survived the power failure"
    );
    let state = lab
        .host(1)
        .docker(&["inspect", "--format", "{{.State.Running}}", "stays"])
        .ok();
    assert_eq!(
        state, "false",
        "the container has survived the power failure"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn docker_stop_returns_the_expected_exit_codes() {
    let lab = Lab::new("smoke-ends", 1);
    let host = lab.host(1);
    lab.load_image(&testbox("box:1").archive());
    // The exit codes after `docker stop` with a timeout of one second.
    for (command, code) in [("graceful", "0"), ("sleep", "143"), ("ignore-term", "137")] {
        host.docker(&["run", "--detach", "--name", command, "box:1", command])
            .ok();
        host.docker(&["stop", "--time", "1", command]).ok();
        let ended = host
            .docker(&["inspect", "--format", "{{.State.ExitCode}}", command])
            .ok();
        assert_eq!(ended, code, "{command}");
    }
    host.docker(&[
        "run", "--detach", "--name", "web", "--env", "TASK=t1", "box:1", "http", "80",
    ])
    .ok();
    let address = host
        .docker(&[
            "inspect",
            "--format",
            "{{.NetworkSettings.IPAddress}}",
            "web",
        ])
        .ok();
    let get = ["run", "--rm", "box:1", "get", &format!("{address}:80/")];
    lab.wait_for("the web server answers", WAIT_LIMIT, || {
        host.docker(&get).is_ok()
    });
    let answer = host.docker(&get).ok();
    assert!(answer.contains("/t1/"), "host, task and count: {answer}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn network_failures_affect_only_the_chosen_hosts() {
    let lab = Lab::new("smoke-cut", 3);
    let all = [(1, 2, true), (1, 3, true), (2, 3, true)];
    wait_reaches(&lab, &all);
    lab.cut(1);
    wait_reaches(&lab, &[(1, 2, false), (1, 3, false), (2, 3, true)]);
    lab.heal(1);
    wait_reaches(&lab, &all);
    lab.cut_silently(1);
    wait_reaches(&lab, &[(1, 2, false), (2, 3, true)]);
    let carrier = lab.host(1).read_file("/sys/class/net/eth0/carrier");
    assert_eq!(carrier, "1", "a silent cut must keep the link up");
    lab.heal_all();
    wait_reaches(&lab, &all);
    lab.cut_between(1, 2);
    wait_reaches(&lab, &[(1, 2, false), (1, 3, true), (2, 3, true)]);
    lab.heal(2);
    wait_reaches(&lab, &all);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_engine_can_hang_resume_and_be_killed() {
    let lab = Lab::new("smoke-engine", 1);
    let host = lab.host(1);
    host.freeze_engine();
    // The kernel stops the engine's threads with a short delay.
    lab.wait_for("the frozen engine does not answer", WAIT_LIMIT, || {
        !host.engine_answers()
    });
    host.thaw_engine();
    lab.wait_for("the resumed engine answers", WAIT_LIMIT, || {
        host.engine_answers()
    });
    host.kill_engine(Signal::SIGKILL);
    assert!(!host.engine_answers());
    host.start_engine();
    host.freeze_engine();
    // A frozen engine must not delay the power failure.
    lab.power_off(1);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_test_that_panics_leaves_nothing_behind() {
    let panicked = std::panic::catch_unwind(|| {
        let lab = Lab::new("smoke-gone", 2);
        lab.load_image(&testbox("box:1").archive());
        lab.host(2)
            .docker(&["run", "--detach", "box:1", "ignore-term"])
            .ok();
        assert!(
            listed("ip", &["netns", "list"]).contains(lab.prefix()),
            "namespaces have the lab's prefix"
        );
        std::panic::panic_any((lab.folder(), lab.prefix().to_owned()));
    });
    let panicked = panicked
        .expect_err("the test panics")
        .downcast::<(PathBuf, String)>();
    let (folder, prefix) = *panicked.expect("the test panics with the lab's folder and prefix");
    assert!(!folder.exists(), "the folder still exists");
    let folder = folder.display().to_string();
    // Other labs may run at the same time, so only look for this lab's folder.
    assert!(
        !listed("cat", &["/proc/self/mounts"]).contains(&folder),
        "there are still mounts"
    );
    assert!(
        !listed("ps", &["-eo", "args"]).contains(&folder),
        "there are still processes"
    );
    for (what, text) in [
        ("namespaces", listed("ip", &["netns", "list"])),
        ("interfaces", listed("ip", &["-oneline", "link"])),
        (
            "control groups",
            listed("find", &["/sys/fs/cgroup", "-name", &format!("{prefix}*")]),
        ),
    ] {
        assert!(!text.contains(&prefix), "there are still {what}: {text}");
    }
}
