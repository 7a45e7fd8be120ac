//! What a manager and a worker cost: idle, with 20 tasks on the worker, with autoscaling, and with
//! an open dashboard.
//!
//! `deploy/bench cost` runs it. `SKEP_BENCH_SECONDS` sets the length of each phase.

use std::time::Duration;
use tests::browser::Browser;
use tests::cluster::{form, rows, text};
use tests::hosts::{Host, Lab};
use tests::torture::number;

const SETTLE: Duration = Duration::from_secs(10);
const PAGE_LOADS: usize = 9;

fn main() {
    let lab = Lab::new("cost-bench", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    eprintln!("phase         node      RSS KiB  heap KiB   CPU %  wake-ups/s  written B");
    measure(&lab, "idle");
    let create = "skep service create -q --name web --constraint node.role==worker --replicas 20";
    manager.shell(&format!("{create} -p 80:80 box:1 http 80")).ok();
    measure(&lab, "20 tasks");
    manager.shell("skep service update -q --scale-min 20 --scale-max 30 --scale-cpu 60% web").ok();
    measure(&lab, "autoscaling");
    let browser = Browser::start(&lab, manager);
    browser.open(text(&rows(manager, &["dashboard"])[0], "URL"));
    let base = browser.evaluate("location.href").as_str().expect("a URL").to_owned();
    for page in ["", "events", "nodes/rasp2", "services/web"] {
        first_paint(&browser, &base, page);
    }
    measure(&lab, "page open");
    manager.shell("skep dashboard --stop").ok();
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
        browser.evaluate(paint).as_f64().expect("the page is painted")
    };
    let mut millis: Vec<f64> = (0..PAGE_LOADS).map(load).collect();
    millis.sort_by(f64::total_cmp);
    let (median, bytes) = (millis[PAGE_LOADS / 2], browser.evaluate(bytes));
    eprintln!("/{page}: first paint after {median:.0} ms, {bytes} bytes");
}

fn measure(lab: &Lab, phase: &str) {
    let seconds = number("SKEP_BENCH_SECONDS", 60);
    std::thread::sleep(SETTLE);
    let before: Vec<_> = lab.hosts().map(counters).collect();
    std::thread::sleep(Duration::from_secs(seconds));
    for ((host, before), role) in lab.hosts().zip(before).zip(["manager", "worker"]) {
        let after = counters(host);
        let [nanos, wake_ups, written] = [0, 1, 2].map(|it| after[it].saturating_sub(before[it]));
        let [resident, heap] = ["VmRSS:", "RssAnon:"].map(|it| field(host, "status", it));
        let (cpu, wake_ups) = (nanos as f64 / 1e7 / seconds as f64, wake_ups / seconds);
        eprintln!("{phase:13} {role:8} {resident:8} {heap:9} {cpu:7.3} {wake_ups:11} {written:10}");
    }
}

/// The CPU time in nanoseconds and the wake-ups of all threads, and the written bytes.
fn counters(host: &Host) -> [u64; 3] {
    let threads = std::fs::read_dir(format!("/proc/{}/task", host.daemon_process()));
    let mut sums = [0, 0, field(host, "io", "write_bytes:")];
    for thread in threads.expect("the daemon runs").flatten() {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
        if let [nanos, _, runs] =
            text.split_whitespace().flat_map(str::parse).collect::<Vec<u64>>()[..]
        {
            (sums[0], sums[1]) = (sums[0] + nanos, sums[1] + runs);
        }
    }
    sums
}

fn field(host: &Host, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/{file}", host.daemon_process()));
    let text = text.expect("the daemon runs");
    let line = text.lines().find_map(|it| it.strip_prefix(name)).expect("the kernel has the field");
    line.trim_end_matches("kB").trim().parse().expect("a number")
}
