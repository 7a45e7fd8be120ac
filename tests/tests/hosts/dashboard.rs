//! The dashboard in Chromium. With `SKEP_SCREENSHOTS=1`, the test writes the screenshots in `docs/`.

use serde_json::json;
use std::path::Path;
use tests::browser::Browser;
use tests::cluster::{WAIT_LIMIT, boot, form, inspect, leader, rows, text, wait_running};
use tests::hosts::{Host, binary};

const STACK: &str = "
services:
  web:
    image: box:1
    command: produce 80 3
    ports: ['80:80']
    x-scale: {min: 3, max: 6, cpu: 60%}
    deploy: {replicas: 3, update_config: {monitor: 200ms, parallelism: 0}, rollback_config: {monitor: 200ms, parallelism: 0}}
  mail: {image: box:1, command: [print, '<b>sent</b>', '500']}
  backup: {image: box:1, command: print done, x-schedule: '0 3 * * *'}
  db: {image: box:1, command: graceful, volumes: ['rows:/rows']}
volumes:
  rows: {x-standby: {every: 2s}}
";
const VIEWS: [(&str, &str, &str); 5] = [
    ("now", "/", "shop_web.3"),
    ("service", "/services/shop_web", "GET / from"),
    ("node", "/nodes/rasp2", "Memory"),
    ("stack", "/stacks/shop", "shop_backup"),
    ("events", "/events", "deploy"),
];
/// Everything that a page must not have.
const FAULTS: &str = "({
    overflow: document.documentElement.scrollWidth > screen.width,
    inline: document.querySelectorAll('[style], style, script:not([src])').length,
    foreign: performance.getEntriesByType('resource').filter(it => !it.name.startsWith(origin)).length,
    heavy: performance.getEntries().reduce((sum, it) => sum + (it.decodedBodySize ?? 0), 0) > 100000,
})";

fn takes_screenshots() -> bool {
    std::env::var_os("SKEP_SCREENSHOTS").is_some()
}

fn login_url(host: &Host, flags: &[&str]) -> String {
    text(&rows(host, &[&["dashboard"], flags].concat())[0], "URL").to_owned()
}

fn status_of(host: &Host, arguments: &str) -> String {
    host.shell(&format!(
        "curl -sk -o /dev/null -w '%{{http_code}}' {arguments}"
    ))
    .stdout
}

fn check_views(browser: &Browser<'_>, origin: &str) {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/images");
    for (screen, scheme) in [((1280, 860), "light"), ((390, 844), "dark")] {
        browser.set_screen(screen, scheme);
        for (name, path, text) in VIEWS {
            browser.open(&format!("{origin}{path}"));
            browser.wait_for_text("main", text);
            let none = json!({"overflow": false, "inline": 0, "foreign": 0, "heavy": false});
            assert_eq!(browser.evaluate(FAULTS), none, "{path} at {screen:?}");
            if takes_screenshots() {
                browser.save_screenshot(&images.join(format!("dashboard-{name}-{}.png", screen.0)));
            }
        }
    }
    assert_eq!(browser.take_messages(), json!([]));
}

fn check_viewer(browser: &Browser<'_>, host: &Host, origin: &str) {
    browser.open(&login_url(host, &["--read-only"]));
    browser.open(&format!("{origin}/services/shop_web"));
    browser.wait_for_text("nav", "read-only");
    assert_eq!(
        browser.evaluate("document.querySelectorAll('main form').length"),
        0
    );
    let token = "document.querySelector('[name=token]').value";
    let forged = format!("new URLSearchParams({{token: {token}, action: 'scale', value: 0}})");
    let post = format!("fetch(location, {{method: 'POST', body: {forged}}}).then(it => it.status)");
    assert_eq!(browser.evaluate(&post), 403);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_dashboard_shows_and_changes_the_cluster() {
    let lab = boot("dashboard", 3);
    form(&lab, 3);
    let host = lab.host(leader(lab.host(1)).expect("there is a leader") % 3 + 1);
    let origin = format!("https://{}:7380", host.address());
    assert_eq!(status_of(host, &origin), "000");
    host.write_file("/root/compose.yml", STACK.as_bytes());
    host.shell("skep stack deploy -q shop; skep service update -q --env-add NEW=1 shop_web")
        .ok();
    // Screenshots need some minutes of history.
    let waves = [2, 3, 8, 14, 20, 16, 9, 5, 4, 7, 13, 22, 18];
    let (clients, seconds) = if takes_screenshots() {
        (&waves[..], 20)
    } else {
        (&waves[..1], 1)
    };
    for clients in clients {
        let testbox = binary("testbox");
        host.shell(&format!(
            "{} consume {}:80 {clients} {seconds}",
            testbox.display(),
            host.address()
        ))
        .ok();
    }
    let browser = Browser::start(&lab, host);
    let login = login_url(host, &[]);
    assert_eq!(status_of(host, &origin), "401");
    browser.open(&login);
    assert_eq!(status_of(host, &login), "401");
    let origin = browser
        .evaluate("location.href.slice(0, -1)")
        .as_str()
        .expect("a URL")
        .to_owned();
    assert_eq!(status_of(host, &format!("{origin}/")), "401");
    browser.wait_for_text("#data", " old)");
    check_views(&browser, &origin);

    browser.open(&format!("{origin}/services/shop_web"));
    browser.wait_for_text("#load figure:nth-child(2) b", "MiB");
    let without_token =
        "fetch(location, {method: 'POST', body: 'action=restart'}).then(it => it.status)";
    assert_eq!(browser.evaluate(without_token), 403);
    browser.click("#versions button");
    browser.wait_for_text("#versions", "v3");
    assert!(
        !inspect(host, "shop_web")["Spec"]
            .to_string()
            .contains("NEW=1")
    );
    browser.type_into(".scale input[type=number]", "2");
    browser.click(".scale button");
    wait_running(&lab, host, "shop_web", 2);
    let event = rows(host, &["events", "--filter", "event=scale"]).remove(0);
    assert!(text(&event, "User").ends_with(host.name()), "{event}");

    browser.click("nav .brand");
    browser.wait_for_text("#nodes", "leader");
    browser.evaluate("window.isSamePage = true");
    lab.power_off(
        leader(host)
            .filter(|it| *it != host.index())
            .unwrap_or(host.index() % 3 + 1),
    );
    browser.wait_for_text("#problems", "has been down");
    assert_eq!(browser.evaluate("window.isSamePage"), true);

    check_viewer(&browser, host, &origin);
    browser.disable_scripts();
    wait_running(&lab, host, "shop_mail", 1);
    browser.open(&format!("{origin}/services/shop_mail"));
    browser.click("#logs a");
    browser.wait_for_text(".log", "<b>sent</b>");
    host.shell("skep dashboard --stop").ok();
    lab.wait_for("the port is closed", WAIT_LIMIT, || {
        status_of(host, &origin) == "000"
    });
}
