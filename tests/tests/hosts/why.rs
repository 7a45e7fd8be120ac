//! `skep why` for many kinds of stuck tasks: it must name the cause, and its command must help.

use serde_json::Value;
use tests::cluster::{WAIT_LIMIT, boot, form, rows, running, status, text, wait_running};
use tests::hosts::{Host, Lab};

const CREATE: &str = "skep service create -d --restart-delay 200ms --update-monitor 200ms \
    --rollback-monitor 200ms --name";
/// A script with `NEW` for `service create`, words of the answer, and of the command that helps.
type Case<'a> = (&'a str, &'a str, &'a str, &'a str);

const OF_SERVICES: &[Case<'_>] = &[
    (
        "label",
        "NEW --constraint node.labels.zone==west box:1",
        "not matching node.labels.zone",
        "--label-add",
    ),
    (
        "name",
        "NEW --constraint node.hostname==rasp9 box:1",
        "not matching node.hostname",
        "--constraint-rm",
    ),
    (
        "global",
        "NEW --mode global --constraint node.labels.gpu==1 box:1",
        "not matching node.labels.gpu",
        "--label-add",
    ),
    (
        "memory",
        "NEW --reserve-memory 9000g box:1",
        "lacking memory: needs 8.7",
        "--reserve-memory",
    ),
    (
        "cpus",
        "NEW --reserve-cpu 900 box:1",
        "lacking CPUs: needs 900 CPUs",
        "--reserve-cpu",
    ),
    (
        "gpu",
        "NEW --generic-resource gpu=2 box:1",
        "lacking gpu: needs 2, but 0",
        "--generic-resource-rm",
    ),
    (
        "crowd",
        "NEW --replicas 3 --replicas-max-per-node 1 box:1",
        "at max replicas per node (1)",
        "--replicas-max",
    ),
    (
        "port",
        "NEW --replicas 3 -p mode=host,published=81,target=81 box:1",
        "port 81/tcp in use",
        "scale port=2",
    ),
    (
        "zero",
        "NEW --replicas 0 box:1",
        "scaled to 0",
        "scale zero=1",
    ),
    (
        "path",
        "NEW --constraint node.hostname==rasp1 --mount type=bind,source=/srv/x,target=/x box:1",
        "does not exist on this node: /srv/x",
        "mkdir",
    ),
    (
        "sick",
        "NEW --health-cmd 'exit 1' --health-interval 200ms --health-retries 1 box:1",
        "health check failed",
        "--no-healthcheck",
    ),
    (
        "oom",
        "NEW --limit-memory 24m box:1 memory 32",
        "out of memory",
        "--limit-memory 48M",
    ),
    (
        "image",
        "NEW --pull never absent:1",
        "without the image",
        "skep image build",
    ),
    (
        "crash",
        "NEW box:1; skep service update -q --update-monitor 1m --args 'stderr oops' crash || true",
        "update paused",
        "rollback",
    ),
    (
        "app_web",
        "echo 'services: {web: {image: box:1, depends_on: [db]}, db: {image: box:1, scale: 0}}' |
            skep stack deploy -d -c - app",
        "waits for app_db",
        "scale app_db=1",
    ),
];

fn findings(host: &Host, service: &str) -> Vec<Value> {
    let diagnosis = rows(host, &["why", service]).pop().unwrap_or_default();
    diagnosis["Findings"]
        .as_array()
        .cloned()
        .unwrap_or_default()
}

fn break_service(host: &Host, (name, script, ..): Case<'_>) {
    host.shell(&script.replace("NEW", &format!("{CREATE} {name}")))
        .ok();
}

/// Runs the suggested command as it is printed.
fn mend(lab: &Lab, (name, _, cause, remedy): Case<'_>) {
    let host = lab.host(1);
    let mut command = None;
    lab.wait_for(
        &format!("why {name} names `{cause}` and `{remedy}`"),
        WAIT_LIMIT,
        || {
            let found = findings(host, name)
                .into_iter()
                .find(|it| it.to_string().contains(cause));
            let remedies = found
                .and_then(|it| it["Remedies"].as_array().cloned())
                .unwrap_or_default();
            command = remedies
                .iter()
                .map(|it| text(it, "Command").to_owned())
                .find(|it| it.contains(remedy));
            command.is_some()
        },
    );
    let command = command.expect("the wait has ended");
    let page = host.skep(&["why", name]).ok();
    assert!(
        page.contains(&format!("\n    {command}")),
        "`{command}` is not in:\n{page}"
    );
    host.shell(&format!(
        "mkdir -p /srv/app; cd /srv/app; {}",
        command.trim_start_matches("sudo ")
    ))
    .ok();
    lab.wait_for(
        &format!("`{command}` has mended {name}"),
        WAIT_LIMIT,
        || {
            let diagnosis = rows(host, &["why", name]).pop().unwrap_or_default();
            diagnosis["Running"] == diagnosis["Desired"] && diagnosis["Running"].as_u64() > Some(0)
        },
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn why_names_the_cause_and_its_command_mends_the_service() {
    let lab = boot("why", 2);
    form(&lab, 1);
    let host = lab.host(1);
    host.write_file("/srv/app/Dockerfile", b"FROM box:1\nLABEL built=yes\n");
    for cases in OF_SERVICES.chunks(5) {
        std::thread::scope(|scope| {
            for case in cases {
                scope.spawn(|| {
                    break_service(host, *case);
                    mend(&lab, *case);
                });
            }
        });
        host.shell("skep service rm $(skep service ls -q)").ok();
    }

    host.shell(&format!(
        "{CREATE} loop --restart-max-attempts 1 box:1 cat /absent"
    ))
    .ok();
    lab.wait_for(
        "two failures, with exit codes and the log",
        WAIT_LIMIT,
        || {
            let failures = findings(host, "loop.1").pop().unwrap_or_default()["Failures"].take();
            failures[1]["ExitCode"] == 1 && failures[0]["Log"].to_string().contains("No such file")
        },
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn why_finds_causes_in_nodes_and_volumes() {
    let lab = boot("why-nodes", 2);
    form(&lab, 1);
    let host = lab.host(1);
    for (name, cause) in [("drain", "draining"), ("pause", "paused")] {
        let script = format!(
            "skep node update --availability {name} rasp2; NEW --constraint node.role==worker box:1"
        );
        let case = (name, &*script, cause, "--availability active rasp2");
        break_service(host, case);
        mend(&lab, case);
    }
    for name in ["lost", "away"] {
        let volume = format!(
            "skep volume create --node rasp2 {name}; NEW --mount source={name},target=/data box:1"
        );
        break_service(host, (name, &volume, "", ""));
        wait_running(&lab, host, name, 1);
        assert_eq!(text(&running(host, name)[0], "Node"), "rasp2");
    }
    host.shell("skep service scale lost=0").ok();
    lab.wait_for("the volume is removed by hand", WAIT_LIMIT, || {
        lab.host(2).docker(&["volume", "rm", "lost"]).is_ok()
    });
    lab.wait_for("the node reports it", WAIT_LIMIT, || {
        host.shell("skep volume ls | grep -F '(lost)'").is_ok()
    });
    host.shell("skep service scale -d lost=1").ok();
    mend(&lab, ("lost", "", "missing volume lost", "--forget lost"));
    assert_eq!(
        host.shell("skep why").ok(),
        "All services are in their desired state."
    );

    let forecast = host.shell("skep why rasp2").ok();
    for text in [
        "away stays down, because volume away has no copy on another node",
        "skep volume update --failover auto away",
    ] {
        assert!(forecast.contains(text), "{forecast}");
    }
    lab.wait_for("the status has the forecast", WAIT_LIMIT, || {
        host.shell("skep status").stdout.contains("away stays down")
    });

    lab.power_off(2);
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(host, "rasp2") == "Down"
    });

    // The node may only be restarting, so it is too early to give up its data.
    let why = host.shell("skep why away").ok();
    assert!(why.contains("holds its volume away"), "{why}");
    assert!(!why.contains("--forget"), "{why}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_log_of_the_first_failure_outlasts_a_crash_loop() {
    let lab = boot("why-first", 1);
    form(&lab, 1);
    let host = lab.host(1);
    host.shell("skep service create -d --name loop --restart-delay 1ms box:1 cat /absent")
        .ok();

    let mut first = String::new();
    lab.wait_for("the second failure", WAIT_LIMIT, || {
        let finding = findings(host, "loop").pop().unwrap_or_default();
        first = finding["FirstFailure"]["ID"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        !first.is_empty()
    });

    lab.wait_for("more failures than the history has", 4 * WAIT_LIMIT, || {
        host.shell("skep events")
            .stdout
            .matches("exited with code")
            .count()
            >= 7
    });

    let command = format!("skep logs {first}");
    lab.wait_for("why names the log", WAIT_LIMIT, || {
        host.shell("skep why loop").stdout.contains(&command)
    });
    let log = host.shell(&format!("{command} 2>&1")).ok();
    assert!(log.contains("No such file"), "{log}");
}
