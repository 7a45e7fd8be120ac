//! Autoscaling, schedules and automatic updates, with real containers and a clock that jumps.

use std::time::Instant;
use tests::cluster::{
    WAIT_LIMIT, boot, form, form_started, inspect, rows, running, text, wait_running,
};
use tests::hosts::{Clock, Daemon, Host, Lab, binary};
use tests::images::testbox;
use tests::registry::{ADDRESS, Registry};

const STACK: &str = "
services:
  web:
    image: box:1
    command: http 80
    ports: ['80:80']
    x-scale: {max: 2, requests: 5/s, down_delay: 3s}
";

fn replicas(host: &Host, service: &str) -> String {
    let filter = format!("name={service}");
    text(
        &rows(host, &["service", "ls", "--filter", &filter])[0],
        "Replicas",
    )
    .to_owned()
}

fn start_testbox(host: &Host, name: &'static str, arguments: &str) {
    let line = format!("{} {arguments}", binary("testbox").display());
    host.start_program(
        name,
        &line.split(' ').map(str::to_owned).collect::<Vec<_>>(),
    );
}

#[test]
fn replicas_follow_cpu_and_requests() {
    let lab = boot("autoscale", 2);
    form(&lab, 1);
    let host = lab.host(1);
    let shows = |service, expected: &str| {
        lab.wait_for(expected, WAIT_LIMIT, || replicas(host, service) == expected);
    };
    host.write_file("/root/compose.yml", STACK.as_bytes());
    host.shell(
        "skep service create -d --name busy --limit-cpu 0.02 --replicas-max-per-node 1 \
         --scale-max 6 --scale-cpu 20% box:1 spin; skep stack deploy -q app",
    )
    .ok();
    start_testbox(host, "load", &format!("call {}:80 2000 20", host.address()));
    shows("app_web", "2/2 (1–2)");
    assert!(host.shell("skep stack plan app").ok().contains("= app_web"));
    shows("busy", "2/2 (1–6, wants 6, room for 2)");
    host.kill_program("load");
    host.shell("skep service scale -q busy=1").ok();
    shows("app_web", "1/1 (1–2)");
    shows("busy", "1/1 (1–6, paused)");
    host.shell("skep service scale busy=auto").ok();
    wait_running(&lab, host, "busy", 2);
    let events = host.shell("skep events --filter event=autoscale").ok();
    assert!(
        events.contains("replicas 2 -> 1: requests 0/s per task, target 5/s"),
        "{events}"
    );
}

/// One host, and a webhook whose messages are in the log `alerts`.
fn with_clock(lab: &Lab) -> Clock {
    let host = lab.host(1);
    let clock = Clock::build(&lab.folder().join(host.name()));
    let preload = format!("LD_PRELOAD={}", clock.library.display());
    host.start_daemon_through(&["env", &preload], Daemon::Full, &[]);
    form_started(lab, 1, Daemon::Full);
    start_testbox(host, "alerts", "webhook 9000");
    host.shell("skep alert add webhook http://127.0.0.1:9000/secret-path")
        .ok();
    clock
}

fn wait_for_alert(lab: &Lab, title: &str) {
    lab.wait_for(title, WAIT_LIMIT, || {
        lab.host(1).program_log("alerts").contains(title)
    });
}

#[test]
fn a_scheduled_job_runs_keeps_its_logs_and_reports_a_failure() {
    let lab = boot("cron", 1);
    let (clock, host) = (with_clock(&lab), lab.host(1));
    let create = "skep service create -q --name backup --schedule 03:00 --timezone";
    assert!(
        host.shell(&format!("{create} Mars/Base box:1"))
            .refused()
            .contains("no time zone")
    );
    host.shell(&format!("{create} UTC box:1 print first")).ok();
    clock.set_days_ahead(3);
    let results = || {
        host.shell("skep cron history --format '{{.Result}}' backup")
            .lines()
    };
    lab.wait_for("the latest of three runs", WAIT_LIMIT, || {
        results().starts_with(&["succeeded".to_owned(), "missed".to_owned()])
    });
    let run = rows(host, &["cron", "history", "backup"])[0]["Run"].clone();
    host.shell("skep service update -q --args 'cat /absent' backup; skep cron pause backup")
        .ok();
    assert!(
        host.shell("skep cron run backup")
            .refused()
            .contains("non-zero exit (1)")
    );
    assert!(
        host.shell("skep cron logs backup 2>&1")
            .ok()
            .contains("No such file")
    );
    assert_eq!(
        host.shell(&format!("skep cron logs --raw --run {run} backup"))
            .ok(),
        "first"
    );
    let list = host.shell("skep cron ls; skep alert ls").ok();
    assert!(
        list.contains("paused") && list.contains("failed") && !list.contains("secret"),
        "{list}"
    );
    wait_for_alert(&lab, "[firing] job-failed backup");
}

/// Moves the leader's clock. Each day is a night, once the leader has planned the first one.
struct Nights<'a> {
    lab: &'a Lab,
    clock: Clock,
    day: i64,
}

impl Nights<'_> {
    fn until(&mut self, what: &str, is_done: impl Fn() -> bool) {
        let mut changed_at = Instant::now();
        self.lab.wait_for(what, WAIT_LIMIT, || {
            if self.day == 0 || changed_at.elapsed().as_secs() >= 2 {
                self.day += 1;
                self.clock.set_days_ahead(self.day);
                changed_at = Instant::now();
            }
            is_done()
        });
    }
}

#[test]
fn a_broken_image_is_taken_at_night_and_rolled_back() {
    let lab = Lab::new("night", 1);
    let (clock, host, registry) = (with_clock(&lab), lab.host(1), Registry::new(&lab));
    registry.skep_login(host).ok();
    let [first, fixed] = ["1.0.0", "1.0.2"].map(|it| format!("{ADDRESS}/app:{it}"));
    registry.push(&testbox(&first));
    host.shell(&format!(
        "skep service create -q --name web --auto-update 04:00 --auto-update-follow patch \
         --update-monitor 1m --rollback-monitor 200ms {first}"
    ))
    .ok();
    let image = || {
        text(
            &inspect(host, "web")["Spec"]["TaskTemplate"]["ContainerSpec"],
            "Image",
        )
        .to_owned()
    };
    let good = image();
    registry.push(&testbox(&first).command(&["exit", "1"]));
    assert!(text(&rows(host, &["outdated"])[0], "NextUpdate").ends_with("04:00"));
    let mut nights = Nights {
        lab: &lab,
        clock,
        day: 0,
    };
    nights.until("the update", || {
        host.shell("skep events").ok().contains("newer image")
    });
    wait_for_alert(&lab, "[firing] update-failed web");
    lab.wait_for("the old version runs", WAIT_LIMIT, || {
        image() == good && running(host, "web").len() == 1
    });
    assert_eq!(
        text(&rows(host, &["outdated"])[0], "Note"),
        "was rolled back before"
    );

    host.shell("skep service update -d --update-monitor 200ms web")
        .ok();
    registry.push(&testbox(&fixed).env("FIXED=1"));
    nights.until("the next patch", || image().starts_with(&fixed));
    wait_for_alert(&lab, "[info] image-updated web");
    assert_eq!(host.shell("skep events | grep -c 'newer image'").ok(), "2");
}

#[test]
fn automatic_updates_take_builds_and_pushes_but_not_the_tags_of_a_worker() {
    let lab = Lab::new("night-tags", 2);
    let manager = lab.host(1);
    let worker = lab.host(2);
    worker.start_daemon(Daemon::Full);
    let mut nights = Nights {
        lab: &lab,
        clock: with_clock(&lab),
        day: 0,
    };

    let image = |service: &str| {
        let container = &inspect(manager, service)["Spec"]["TaskTemplate"]["ContainerSpec"];
        text(container, "Image").to_owned()
    };
    let services = ["proxy", "built", "pushed"];
    for name in services {
        manager.load_image(
            &testbox(&format!("{name}:1"))
                .env(&format!("NAME={name}"))
                .archive(),
        );
        let flags = "--auto-update 04:00 --update-monitor 200ms --constraint node.role==manager";
        manager
            .shell(&format!(
                "skep service create -q --name {name} {flags} {name}:1"
            ))
            .ok();
    }
    let [proxy, built, pushed] = services.map(image);

    worker.load_image(&testbox("other:1").env("HOSTILE=1").archive());
    worker.docker(&["tag", "other:1", "proxy:1"]).ok();
    manager.write_file(
        "/root/pushed.tar",
        &testbox("pushed:1").env("NEW=1").archive(),
    );
    manager.shell("skep image push pushed.tar").ok();
    manager.write_file("/root/app/Dockerfile", b"FROM built:1\nENV NEW=1\n");
    manager.shell("skep build -q -t built:1 app").ok();

    nights.until("both updates", || {
        image("built") != built && image("pushed") != pushed
    });
    let first_push = image("pushed");
    manager.write_file(
        "/root/pushed.tar",
        &testbox("pushed:1").env("NEW=2").archive(),
    );
    manager.shell("skep image push pushed.tar").ok();
    nights.until("a later night", || image("pushed") != first_push);

    assert_eq!(image("proxy"), proxy);
    let outdated = manager.shell("skep outdated").ok();
    assert!(outdated.contains("only on a node"), "{outdated}");
}
