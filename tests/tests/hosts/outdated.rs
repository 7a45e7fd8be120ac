//! Finding and applying newer images, with a real registry.

use crate::dashboard::login_url;
use crate::schedules::{wait_for_alert, with_clock};
use tests::cluster::{WAIT_LIMIT, inspect, rows, running, skep, text};
use tests::hosts::{Host, Lab};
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

    update_a_stack_in_the_dashboard(&lab, &registry);
}

fn update_a_stack_in_the_dashboard(lab: &Lab, registry: &Registry<'_>) {
    let host = lab.host(1);
    let tag = format!("{ADDRESS}/blog:1");
    let image =
        || inspect(host, "blog_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].take();

    registry.push(&testbox(&tag));
    let file = format!("services: {{web: {{image: '{tag}'}}}}");
    host.write_file("/root/compose.yml", file.as_bytes());
    host.shell("skep up -q -p blog").ok();
    let first = image();

    let press_button = log_in(lab, host);
    assert!(press_button().contains("already runs the newest images"));

    registry.push(&testbox(&tag).env("VERSION=2"));
    press_button();
    let second = image();
    assert_ne!(second, first);

    // The file would undo this change, so the button only shows the plan.
    skep(lab, "service update -q --env-add DEBUG=1 blog_web").ok();
    registry.push(&testbox(&tag).env("VERSION=3"));
    assert!(press_button().contains("DEBUG"));
    assert_eq!(image(), second);
}

/// Returns a function that presses "Update images" for the stack `blog`, and returns the answer.
fn log_in(lab: &Lab, host: &Host) -> impl Fn() -> String {
    const CURL: &str = "curl -fskL -b cookies -c cookies";

    let login = format!(
        "{CURL} -o page -w '%{{url_effective}}' {}",
        login_url(host, &[])
    );
    let mut base = String::new();
    lab.wait_for("the dashboard answers", WAIT_LIMIT, || {
        let answer = host.shell(&login);
        base.clone_from(&answer.stdout);
        answer.is_ok()
    });

    let token = r#"$(grep -oP 'name="token" value="\K[^"]+' page | head -1)"#;
    let post = format!("{CURL} -d token={token} -d stack=blog -d update-images=yes {base}deploy");
    move || host.shell(&post).ok()
}
