//! What autoscaling and an open dashboard cost, and how fast its pages load.
//!
//! `deploy/dev/bench dashboard` runs it. `SKEP_BENCH_SECONDS` sets the length of each phase.

use std::time::Duration;
use tests::bench::cost::Counters;
use tests::browser::Browser;
use tests::cluster::{boot, form, rows, text};
use tests::hosts::{Host, Lab};
use tests::torture::number;

const SETTLE: Duration = Duration::from_secs(10);
const PAGE_LOADS: usize = 9;

fn main() {
    let lab = boot("dashboard-bench", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let create = "skep service create -q --name web --constraint node.role==worker --replicas 20";
    manager
        .shell(&format!("{create} -p 80:80 box:1 http 80"))
        .ok();
    measure(&lab, "20 tasks");
    manager
        .shell("skep service update -q --scale-min 20 --scale-max 30 --scale-cpu 60% web")
        .ok();
    measure(&lab, "autoscaling");
    let login = rows(manager, &["dashboard"]).remove(0);
    measure(&lab, "no page yet");
    let browser = Browser::start(&lab, manager);
    browser.open(text(&login, "URL"));
    let base = browser
        .evaluate("location.href")
        .as_str()
        .expect("a URL")
        .to_owned();
    for page in ["", "events", "nodes/rasp2", "services/web"] {
        first_paint(&browser, &base, page);
    }
    measure(&lab, "page open");
    browser.open("about:blank");
    measure(&lab, "page closed");
}

fn first_paint(browser: &Browser<'_>, base: &str, page: &str) {
    let paint = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime";
    let bytes = "performance.getEntries().reduce((sum, it) => sum + (it.decodedBodySize ?? 0), 0)";
    let load = |_| {
        // Faster than that, the server would throttle the requests.
        std::thread::sleep(Duration::from_millis(300));
        browser.open(&format!("{base}{page}"));
        std::thread::sleep(Duration::from_millis(300));
        browser
            .evaluate(paint)
            .as_f64()
            .expect("the page is painted")
    };
    let mut millis: Vec<f64> = (0..PAGE_LOADS).map(load).collect();
    millis.sort_by(f64::total_cmp);
    let median = millis[PAGE_LOADS / 2];
    let bytes = browser.evaluate(bytes);
    eprintln!("/{page}: first paint after {median:.0} ms, {bytes} bytes");
}

fn measure(lab: &Lab, phase: &str) {
    let length = Duration::from_secs(number("SKEP_BENCH_SECONDS", 60));
    let counters = |host: &Host| Counters::of(&[host.daemon_process()]);
    std::thread::sleep(SETTLE);
    let before: Vec<Counters> = lab.hosts().map(counters).collect();
    std::thread::sleep(length);
    for ((host, before), role) in lab.hosts().zip(before).zip(["manager", "worker"]) {
        for (what, unit, value) in counters(host).since(before, length) {
            eprintln!("{phase:13} {role:8} {what:17} {:>10}", unit.format(value));
        }
    }
}
