//! Automatic updates, with real containers and a clock that jumps.

use crate::schedules::{wait_for_alert, with_clock};
use std::time::Instant;
use tests::cluster::{WAIT_LIMIT, inspect, rows, running, text};
use tests::hosts::{Clock, Daemon, Lab};
use tests::images::testbox;
use tests::registry::{ADDRESS, Registry};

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
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_broken_image_is_taken_at_night_and_rolled_back() {
    let lab = Lab::new("night", 1);
    let clock = with_clock(&lab);
    let host = lab.host(1);
    let registry = Registry::new(&lab);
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
#[ignore = "needs root and simulated hosts: run deploy/test"]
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
