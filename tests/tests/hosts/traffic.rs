//! What skep makes of the requests that the proxies see.

use tests::cluster::{WAIT_LIMIT, boot, form_started, rows, skep, text};
use tests::domains::visit;
use tests::hosts::{Daemon, Lab};

const SITES: &str = r#"
services:
  web:
    image: box:1
    command: [http, "80"]
    x-domain: web.local
  other:
    image: box:1
    command: [http, "80"]
    x-domain: other.local
"#;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn requests_are_logged_and_counted() {
    let lab = boot("traffic", 2);
    for host in lab.hosts() {
        host.start_daemon_with(Daemon::Full, &["--metrics-addr", "127.0.0.1:7379"]);
    }
    form_started(&lab, 1, Daemon::Full);

    let manager = lab.host(1);
    manager.write_file("/root/compose.yml", SITES.as_bytes());
    manager.shell("skep stack deploy -d sites").ok();
    lab.wait_for("the site answers", WAIT_LIMIT, || {
        manager.shell("skep domain ca >ca.pem").is_ok()
            && visit(&lab, lab.host(2), "https://web.local", "").is_ok()
    });

    requests_are_shown(&lab);
}

fn requests_are_shown(lab: &Lab) {
    let manager = lab.host(1);
    visit(
        lab,
        lab.host(2),
        "'https://web.local/page?token=[1-30]'",
        "",
    )
    .ok();

    lab.wait_for("they are in the log", WAIT_LIMIT, || {
        let logged = rows(manager, &["domain", "logs", "web.local"]);
        let columns = |it| ["Path", "Node", "Task"].map(|key| text(it, key));
        let expected = ["/page", "rasp2", "sites_web.1"];
        logged.iter().filter(|it| columns(it) == expected).count() == 30
    });
    assert_eq!(skep(lab, "domain logs other.local").ok(), "");

    let metrics = lab.host(2).shell("curl -sf 127.0.0.1:7379/metrics").ok();
    for name in [
        "skep_proxy_requests_total",
        "skep_proxy_latency_seconds_count",
    ] {
        let series = format!("{name}{{service=\"sites_web\"}} ");
        let value = metrics
            .lines()
            .find_map(|it| it.strip_prefix(&series)?.parse::<u32>().ok());
        assert!(value >= Some(31), "{metrics}");
    }
}
