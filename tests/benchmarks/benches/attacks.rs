//! Attacks the proxy, nginx and Caddy from 50 addresses, and measures an upload from a distance.
//! skep's proxy has the limits of a node with 512 MB.
//!
//! `deploy/dev/bench attacks` runs it. It needs nginx, caddy and python3 in the PATH.
//!
//! - `SKEP_BENCH_SUBJECTS`: the proxies (default: `skep,nginx,Caddy`).
//! - `SKEP_BENCH_SECONDS`: for how long each proxy is attacked (default: 600).
//! - `SKEP_BENCH_ATTACKS`: the attacks that share this time, with commas, as `attacks.py list`
//!   prints them (default: all, and four mixtures). If it is empty, only the upload is measured.
//! - `SKEP_BENCH_SEED`: the seed of the first attack (default: 1).

use benchmarks::proxies::{self, PUBLIC_NETWORK, Proxy, Site};
use benchmarks::{Results, Unit};
use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;
use tests::cluster::WAIT_LIMIT;
use tests::torture::number;

const ATTACKS_SCRIPT: &[u8] = include_bytes!("../../../agent/proxy/tests/proxy/attacks.py");
const DELAY_SCRIPT: &[u8] = include_bytes!("delay.py");
const SAMPLE_PERIOD: Duration = Duration::from_secs(2);

fn main() {
    let lab = proxies::lab("attack-bench", 3);
    let site = Site::deploy(&lab, lab.host(3));
    prepare_client(&site);

    let mut all_attacks = site.client.shell("python3 attacks.py list").lines();
    all_attacks.extend(["mixture"; 3].map(str::to_owned));
    let attacks = list("SKEP_BENCH_ATTACKS", &all_attacks.join(","));
    let seconds = number("SKEP_BENCH_SECONDS", 600) / attacks.len().max(1) as u64;

    let mut results = Results::new(&format!("50 attackers, {seconds} s for each attack"));
    for subject in list("SKEP_BENCH_SUBJECTS", "skep,nginx,Caddy") {
        site.with_proxy(&subject, |proxy| {
            measure_upload(&site, proxy, &mut results);

            for (seed, name) in (number("SKEP_BENCH_SEED", 1)..).zip(&attacks) {
                let attack = Attack {
                    name,
                    seconds,
                    seed,
                };
                attack.measure(&site, proxy, &mut results);
            }
        });
    }
    eprintln!("\n{}", results.table());
}

struct Attack<'a> {
    name: &'a str,
    seconds: u64,
    seed: u64,
}

impl Attack<'_> {
    fn measure(&self, site: &Site<'_>, proxy: &Proxy<'_>, results: &mut Results) {
        let Attack {
            name,
            seconds,
            seed,
        } = self;
        let target = format!("{} {} site.local", site.node.address(), proxy.port);
        let sources = format!("{PUBLIC_NETWORK} {}", site.client.address());
        let run = format!("python3 attacks.py run {name} {seconds} {seed} {target} {sources}");

        let mut seen = BTreeSet::from_iter(proxy.process_ids());
        let mut peak_mebibytes: f64 = 0.0;
        site.client.write_file("/root/counts.json", b"");
        site.client
            .start_script("attack", &format!("{run} >counts.json"));

        let limit = Duration::from_secs(seconds + 300);
        site.lab.wait_for("the attack has ended", limit, || {
            sleep(SAMPLE_PERIOD);
            seen.extend(proxy.process_ids());
            peak_mebibytes = peak_mebibytes.max(proxy.mebibytes("VmHWM"));
            !site.client.read_file("/root/counts.json").is_empty()
        });

        // The script closes its connections meanwhile.
        sleep(SAMPLE_PERIOD);

        let printed = site.client.read_file("/root/counts.json");
        let counts: BTreeMap<String, f64> = serde_json::from_str(&printed).expect("it is JSON");
        let running = proxy.process_ids();
        let ends = seen.iter().filter(|it| !running.contains(it)).count();

        for (row, unit, value) in [
            ("hostile connections", Unit::Count, counts["attacks"]),
            ("ends of the proxy", Unit::Count, ends as f64),
            ("peak so far, resident", Unit::Mebibytes, peak_mebibytes),
            (
                "requests of a visitor",
                Unit::Count,
                counts["visitor_requests"],
            ),
            ("lost by the visitor", Unit::Count, counts["visitor_lost"]),
            ("lost by the LAN", Unit::Count, counts["local_lost"]),
        ] {
            results.add(proxy.name, &format!("{name} ({seed}): {row}"), unit, value);
        }
    }
}

fn list(variable: &str, default: &str) -> Vec<String> {
    let text = std::env::var(variable).unwrap_or(default.to_owned());
    text.split_terminator(',').map(str::to_owned).collect()
}

fn prepare_client(site: &Site<'_>) {
    site.client.write_file("/root/attacks.py", ATTACKS_SCRIPT);
    site.client.write_file("/root/delay.py", DELAY_SCRIPT);
    site.client.shell("truncate -s 32M upload").ok();

    site.add_public_addresses();
    site.set_memory(512);
}

fn measure_upload(site: &Site<'_>, proxy: &Proxy<'_>, results: &mut Results) {
    let delay = format!(
        "python3 delay.py 9443 {} {} 25",
        site.node.address(),
        proxy.port
    );
    site.client.start_script("delay", &delay);
    site.lab.wait_for("the delay listens", WAIT_LIMIT, || {
        !site.client.shell("ss -Hltn sport 9443").ok().is_empty()
    });

    let upload = "curl -sSfk --http2 -T upload -o /dev/null -w %{time_total} \
                  --connect-to ::127.0.0.1:9443 https://site.local/upload";
    let seconds = site
        .client
        .shell(upload)
        .ok()
        .parse()
        .expect("it is a number");
    let row = "upload of 32 MiB with HTTP/2, 50 ms of round trip";
    results.add(proxy.name, row, Unit::Seconds, seconds);
}
