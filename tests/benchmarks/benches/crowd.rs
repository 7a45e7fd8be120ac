//! Puts the proxy, nginx and Caddy under the honest load of `crowd.py`: new visitors, uploads,
//! downloads and WebSockets. skep's proxy has the limits of a node with 512 MB, and then 4 GB.
//!
//! `deploy/dev/bench crowd` runs it. It needs nginx, caddy and Debian's python3.
//!
//! - `SKEP_BENCH_SUBJECTS`: the proxies (default: `skep,nginx,Caddy`). One can be named repeatedly.
//! - `SKEP_BENCH_SECONDS`: for how long visitors arrive (default: 30).
//! - `SKEP_BENCH_VISITORS`: how many arrive in each second (default: 50).

use benchmarks::proxies::{self, PUBLIC_NETWORK, Proxy, Site};
use benchmarks::{Results, Unit};
use std::collections::BTreeMap;
use std::time::Duration;
use tests::torture::number;

const SCRIPT: &[u8] = include_bytes!("../../../agent/proxy/tests/proxy/crowd.py");

fn main() {
    let lab = proxies::lab("crowd-bench", 3);
    let site = Site::deploy_script(&lab, lab.host(3), SCRIPT);
    site.client.write_file("/root/crowd.py", SCRIPT);
    site.add_public_addresses();

    let subjects = std::env::var("SKEP_BENCH_SUBJECTS").unwrap_or("skep,nginx,Caddy".to_owned());
    for (mebibytes, websockets) in [(512, 500), (4_096, 5_000)] {
        site.set_memory(mebibytes);

        let mut results = Results::new(&format!("{mebibytes} MB, {websockets} WebSockets"));
        for name in subjects.split(',') {
            site.with_proxy(name, |it| measure(&site, it, websockets, &mut results));
        }
        eprintln!("\n{}", results.table());
    }
}

fn measure(site: &Site<'_>, proxy: &Proxy<'_>, websockets: u32, results: &mut Results) {
    let seconds = number("SKEP_BENCH_SECONDS", 30);
    let visitors = number("SKEP_BENCH_VISITORS", 50);
    let target = format!("{} {} site.local", site.node.address(), proxy.port);
    let run =
        format!("python3 crowd.py run {seconds} {visitors} {websockets} {target} {PUBLIC_NETWORK}");

    site.client.write_file("/root/counts.json", b"");
    // The result appears only once the clients have closed all their connections.
    let script = format!("sh -c '{run} >counts.new; mv counts.new counts.json'");
    site.client.start_script("crowd", &script);
    site.lab
        .wait_for("the load has ended", Duration::from_mins(10), || {
            std::thread::sleep(Duration::from_secs(2));
            !site.client.read_file("/root/counts.json").is_empty()
        });

    let printed = site.client.read_file("/root/counts.json");
    let counts: BTreeMap<String, f64> = serde_json::from_str(&printed).expect("it is JSON");
    for (row, unit, value) in [
        ("page, median", Unit::Seconds, counts["page_seconds"]),
        ("pages lost", Unit::Count, counts["pages_lost"]),
        ("transfers cut off", Unit::Count, counts["transfers_lost"]),
        ("WebSockets cut off", Unit::Count, counts["websockets_lost"]),
        ("peak, resident", Unit::Mebibytes, proxy.mebibytes("VmHWM")),
    ] {
        results.add(proxy.name, row, unit, value);
    }
}
