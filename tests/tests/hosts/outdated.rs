//! `skep outdated`, with a real registry.

use crate::schedules::{wait_for_alert, with_clock};
use tests::cluster::{WAIT_LIMIT, inspect, rows, running, skep, text};
use tests::hosts::Lab;
use tests::images::testbox;
use tests::registry::{ADDRESS, Registry};

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_newer_image_is_listed_and_marked_after_its_rollback() {
    let lab = Lab::new("outdated", 1);
    let _clock = with_clock(&lab);
    let host = lab.host(1);
    let registry = Registry::new(&lab);
    registry.skep_login(host).ok();

    let tag = format!("{ADDRESS}/app:1");
    registry.push(&testbox(&tag));
    let flags = "--update-failure-action rollback --update-monitor 1m --rollback-monitor 200ms";
    skep(&lab, &format!("service create -q --name web {flags} {tag}")).ok();
    let outdated = || rows(host, &["outdated"]);
    assert!(outdated().is_empty());

    let image = || {
        let container = &inspect(host, "web")["Spec"]["TaskTemplate"]["ContainerSpec"];
        text(container, "Image").to_owned()
    };
    let good = image();
    registry.push(&testbox(&tag).command(&["exit", "1"]));
    let listed = outdated().remove(0);
    assert_eq!(text(&listed, "Current"), good);
    assert_ne!(text(&listed, "Newest"), good);
    assert_eq!(text(&listed, "Note"), "");

    skep(&lab, "alert updates on").ok();
    wait_for_alert(&lab, "a newer image is available for web");
    assert_eq!(image(), good);

    skep(&lab, &format!("service update -d --image {tag} web")).ok();
    wait_for_alert(&lab, "[firing] update-failed web");
    lab.wait_for("the old version runs", WAIT_LIMIT, || {
        image() == good && running(host, "web").len() == 1
    });
    assert_eq!(text(&outdated()[0], "Note"), "was rolled back before");
}
