//! Updates, rollbacks, health checks and jobs.

use runtime::clock::wall;

use serde_json::Value;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, image, inspect, leader, ran_since, rows, running, tasks,
    text,
};
use tests::hosts::{Daemon, Host, Lab, Output, Signal, binary};
use tests::images::testbox;

const REPLICAS: usize = 6;

fn create(host: &Host, flags: &[&str], image_and_command: &[&str]) -> Output {
    host.skep(&[&["service", "create", "-q"], flags, image_and_command].concat())
}

fn update(host: &Host, flags: &[&str]) -> Output {
    host.skep(&[&["service", "update", "-q"], flags, &["web"]].concat())
}

/// Starts an update that is meant to fail. A failure counts only within the monitor time, and a
/// busy machine reports it late. A long time costs nothing, because the first failure ends it.
fn update_with_rollback(host: &Host, flags: &[&str]) -> Output {
    let policy = ["--update-failure-action=rollback", "--update-monitor=1m"];
    update(host, &[&policy, flags].concat())
}

/// Creates the service with short monitor times, to keep the test short.
fn deploy(lab: &Lab) {
    let monitors = ["--update-monitor", "1s", "--rollback-monitor", "1s"];
    let flags = [
        &["--name", "web", "--replicas", "6", "--restart-delay", "0s"][..],
        &monitors,
    ];
    create(lab.host(1), &flags.concat(), &["box:1"]).ok();
}

fn ids(tasks: &[Value]) -> Vec<&str> {
    let mut ids: Vec<&str> = tasks.iter().map(|it| text(it, "ID")).collect();
    ids.sort_unstable();
    ids
}

fn all_run(host: &Host, expected: &str) -> bool {
    let tasks = running(host, "web");
    tasks.len() == REPLICAS && tasks.iter().all(|it| image(it) == expected)
}

fn state(host: &Host) -> String {
    inspect(host, "web")["UpdateStatus"]["State"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn message(host: &Host) -> String {
    text(&inspect(host, "web")["UpdateStatus"], "Message").to_owned()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_update_replaces_all_replicas_and_can_be_rolled_back() {
    let lab = boot("updates", 3);
    form(&lab, 1);
    lab.load_image(&testbox("box:2").command(&["graceful"]).archive());
    let manager = lab.host(1);
    deploy(&lab);
    assert_eq!(state(manager), "", "a new service has no update status");

    let since = wall();
    update(manager, &["-d", "--image", "box:2"]).ok();
    assert_eq!(state(manager), "updating");
    lab.wait_for("the update is completed", WAIT_LIMIT, || {
        state(manager) == "completed"
    });
    assert!(all_run(manager, "box:2"), "{:?}", tasks(manager, "web"));
    assert_eq!(
        ran_since(&lab, "web", since, REPLICAS),
        5..=6,
        "stop-first replaces one task at a time"
    );
    let history = rows(manager, &["service", "history", "web"]);
    let history = history.iter().map(|it| (image(it), text(it, "Note")));
    assert_eq!(
        history.collect::<Vec<_>>(),
        [("box:2", "present"), ("box:1", "")]
    );

    let since = wall();
    manager.skep(&["service", "rollback", "-q", "web"]).ok();
    assert!(all_run(manager, "box:1"), "{:?}", tasks(manager, "web"));
    assert_eq!(ran_since(&lab, "web", since, REPLICAS), 5..=6);
    assert_eq!(state(manager), "rollback_completed");

    let since = wall();
    update(
        manager,
        &["--image", "box:2", "--update-order", "start-first"],
    )
    .ok();
    assert!(all_run(manager, "box:2"), "{:?}", tasks(manager, "web"));

    // As in Swarm, the next task starts while the replaced ones stop, so there is no upper limit.
    let ran = ran_since(&lab, "web", since, REPLICAS);
    assert_eq!(*ran.start(), REPLICAS, "each new task starts first");
    assert_eq!(state(manager), "completed");
    unrelated_updates_restart_nothing(&lab);
}

/// Updates that the running tasks already satisfy do not restart them.
fn unrelated_updates_restart_nothing(lab: &Lab) {
    let manager = lab.host(1);
    let before = running(manager, "web");
    let since = wall();
    for flags in [
        &["-d", "--image", "box:2"][..],
        &["-d", "--label-add", "tier=front"],
        &["-d", "--constraint-add", "node.hostname!=rasp9"],
        &["-d", "--restart-max-attempts", "9"],
        &["--replicas", "7"],
        &["--replicas", "6"],
    ] {
        update(manager, flags).ok();
    }
    assert_eq!(ids(&running(manager, "web")), ids(&before));
    assert_eq!(
        ran_since(lab, "web", since, REPLICAS),
        6..=7,
        "only the seventh replica was started and stopped"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_failed_update_keeps_or_restores_the_old_version() {
    let lab = boot("failing", 3);
    form(&lab, 3);
    lab.load_image(&testbox("bad:1").command(&["exit", "1"]).archive());
    lab.load_image(&testbox("bad:2").command(&["exit", "2", "700"]).archive());
    let manager = lab.host(1);
    deploy(&lab);
    let before = running(manager, "web");

    let since = wall();
    let refused = update(manager, &["--image", "nosuch:1"]).refused();
    assert!(
        refused.contains("update paused: no node has the image nosuch:1"),
        "{refused}"
    );
    assert_eq!(state(manager), "paused");
    assert!(
        message(manager).contains("nosuch:1"),
        "{}",
        message(manager)
    );
    assert_eq!(ids(&running(manager, "web")), ids(&before));
    assert_eq!(
        ran_since(&lab, "web", since, REPLICAS),
        6..=6,
        "a task was stopped"
    );

    let since = wall();
    let refused = update_with_rollback(manager, &["--image", "bad:1"]).refused();
    assert!(refused.contains("update rolled back:"), "{refused}");
    assert!(refused.contains("of 6 tasks failed"), "{refused}");
    assert!(all_run(manager, "box:1"), "{:?}", tasks(manager, "web"));
    assert_eq!(state(manager), "rollback_completed");
    assert!(
        message(manager).contains("exited with code 1"),
        "{}",
        message(manager)
    );
    // The second task may be updated before the first one has failed.
    assert!(
        *ran_since(&lab, "web", since, REPLICAS).start() >= 4,
        "too many tasks were updated"
    );

    update_with_rollback(manager, &["-d", "--image", "bad:2"]).ok();
    let begins = || tasks(manager, "web").iter().any(|it| image(it) == "bad:2");
    lab.wait_for("the update starts", WAIT_LIMIT, begins);
    let first = leader(manager).expect("there is a leader");
    lab.host(first).kill_daemon(Signal::SIGKILL);
    let observer = lab.host(if first == 2 { 3 } else { 2 });
    lab.wait_for("there is a new leader", WAIT_LIMIT, || {
        leader(observer).is_some_and(|it| it != first)
    });
    lab.wait_for("the new leader rolls back the update", WAIT_LIMIT, || {
        state(observer) == "rollback_completed"
    });
    assert!(all_run(observer, "box:1"), "{:?}", tasks(observer, "web"));
    assert!(
        message(observer).contains("exited with code 2"),
        "{}",
        message(observer)
    );
    lab.host(first).start_daemon(Daemon::Full);
    let count = || {
        lab.hosts()
            .map(|it| containers(it, "web").len())
            .sum::<usize>()
    };
    lab.wait_for("surplus tasks are stopped", WAIT_LIMIT, || {
        count() == REPLICAS && all_run(observer, "box:1")
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_is_running_when_its_health_check_succeeds() {
    let lab = boot("health", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let check = [
        "--health-cmd",
        "cat /tmp/healthy",
        "--health-start-interval",
        "200ms",
    ];
    let flags = ["-d", "--name", "late", "--health-interval", "30s"];
    create(host, &[&flags[..], &check].concat(), &["box:1"]).ok();
    lab.wait_for(
        "the task shows the output of the health check",
        WAIT_LIMIT,
        || {
            tasks(host, "late").iter().any(|it| {
                let words = text(it, "Error");
                text(it, "CurrentState").starts_with("Starting")
                    && words.contains("no success yet")
                    && words.contains("No such file")
            })
        },
    );
    let container = containers(host, "late").pop().expect("the container runs");
    host.docker(&["exec", &container, "/testbox", "touch", "/tmp/healthy"])
        .ok();
    let soon = WAIT_LIMIT / 10;
    lab.wait_for("skep runs the health check before the engine", soon, || {
        running(host, "late").len() == 1
    });
    let health = host
        .docker(&["inspect", "-f", "{{.State.Health.Status}}", &container])
        .ok();
    assert_eq!(
        health, "starting",
        "the engine has not run the health check yet"
    );

    let flags = [
        "--name",
        "sick",
        "--health-interval",
        "200ms",
        "--health-retries",
        "2",
    ];
    let flags = [&flags[..], &check, &["--restart-delay", "0s"]].concat();
    create(host, &flags, &["box:1", "write", "/tmp/healthy", "yes"]).ok();
    let before = running(host, "sick");
    let container = containers(host, "sick").pop().expect("the container runs");
    host.docker(&["exec", &container, "/testbox", "remove", "/tmp/healthy"])
        .ok();
    lab.wait_for("the task is replaced", WAIT_LIMIT, || {
        let now = running(host, "sick");
        now.len() == 1 && ids(&now) != ids(&before)
    });
    let all = tasks(host, "sick");
    let ended = all
        .iter()
        .find(|it| text(it, "ID") == text(&before[0], "ID"))
        .expect("the failed task is listed");
    assert!(text(ended, "CurrentState").starts_with("Failed"), "{ended}");
    let words = text(ended, "Error");
    assert!(
        words.contains("its health check failed") && words.contains("No such file"),
        "{words}"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn jobs_run_until_all_tasks_are_completed() {
    let lab = boot("jobs", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let since = wall();
    let job = ["--mode", "replicated-job", "--replicas", "3", "--name"];
    let flags = [&job[..], &["job", "--max-concurrent", "1"]].concat();
    create(manager, &flags, &["box:1", "print", "done"]).ok();
    assert_eq!(
        ran_since(&lab, "job", since, 0),
        0..=1,
        "only one task runs at a time"
    );
    let listed = rows(manager, &["service", "ls"]);
    assert_eq!(text(&listed[0], "Replicas"), "0/3 (3/3 completed)");
    let ended = tasks(manager, "job");
    assert_eq!(ended.len(), 3);
    assert!(
        ended
            .iter()
            .all(|it| text(it, "CurrentState").starts_with("Complete")),
        "{ended:?}"
    );
    let output = manager.skep(&["service", "logs", "job"]).lines();
    assert_eq!(
        output.iter().filter(|it| it.ends_with("done")).count(),
        3,
        "{output:?}"
    );

    let flags = [&job[..], &["bad", "--restart-condition", "none"]].concat();
    let refused = create(manager, &flags, &["box:1", "exit", "3"]).refused();
    assert!(refused.contains("exited with code 3"), "{refused}");
    lab.wait_for("all tasks have failed", WAIT_LIMIT, || {
        let failed = |it: &Value| text(it, "Error").contains("exited with code 3");
        tasks(manager, "bad").iter().filter(|it| failed(it)).count() == 3
    });
    let listed = rows(manager, &["service", "ls"]);
    let replicas: Vec<&str> = listed.iter().map(|it| text(it, "Replicas")).collect();
    assert!(replicas.contains(&"0/3 (0/3 completed)"), "{replicas:?}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn old_tasks_keep_the_target_of_their_published_port() {
    let lab = boot("target", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let testbox = binary("testbox").display().to_string();
    let answers = |host: &Host| {
        let address = format!("{}:8080", host.address());
        lab.run_outside(&[&testbox, "get", &address]).is_ok()
    };

    let flags = [
        "--name=web",
        "--publish=8080:80",
        "--update-order=start-first",
    ];
    create(manager, &flags, &["box:1", "http", "80"]).ok();
    lab.wait_for("the port answers", WAIT_LIMIT, || lab.hosts().all(answers));

    let new_port = ["--publish-rm=80", "--publish-add=8080:81"];
    update(manager, &[&new_port[..], &["--args=exit 1"]].concat()).refused();
    assert_eq!(state(manager), "paused");
    assert!(
        lab.hosts().all(answers),
        "the old task gets the connections"
    );

    // The task that replaces it has the old version too, and must not wait for the port of the failed one.
    let running = || {
        let tasks = rows(manager, &["service", "ps", "web"]).into_iter();
        let mut tasks = tasks.filter(|it| text(it, "DesiredState") == "Running");
        tasks.find(|it| text(it, "CurrentState").starts_with("Running"))
    };
    let first = running().expect("the old task runs");
    for host in lab.hosts() {
        host.shell("docker ps -q | xargs -r docker kill").ok();
    }
    let is_new = || running().is_some_and(|it| it["ID"] != first["ID"]);
    lab.wait_for("the old version runs again", WAIT_LIMIT, is_new);
    assert_eq!(text(&running().expect("it runs"), "Error"), "");

    update(manager, &["--args=http 81"]).ok();
    lab.wait_for("the new task answers", WAIT_LIMIT, || {
        lab.hosts().all(answers)
    });
}
