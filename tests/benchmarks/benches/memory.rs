//! Prints the memory of three nodes when they are fresh, and after builds, copies of images and
//! deployments. They then serve a domain and keep a standby.
//!
//! `deploy/dev/bench memory` runs it. `SKEP_BENCH_SECONDS` sets the time after the work, and
//! `SKEP_BENCH_TUNABLES` replaces the settings for glibc's allocator that the systemd unit has.

use std::thread::sleep;
use std::time::Duration;
use tests::cluster::{boot, form_started, skep};
use tests::hosts::{Daemon, Host, Lab};
use tests::images::large;
use tests::torture::number;

const DEPLOYMENTS: usize = 5;

const COMPOSE: &str = r#"
services:
  web:
    build: {context: ., dockerfile_inline: "FROM base:1\nCOPY version /"}
    command: [http, "80"]
    x-domain: shop.local
    deploy: {replicas: 3}
  db:
    image: box:1
    command: [stamps, /data]
    volumes: [rows:/data]
    deploy: {placement: {constraints: [node.role == worker]}}
volumes:
  rows: {x-standby: true}
"#;

fn main() {
    let lab = &boot(&format!("memory-{}", std::process::id()), 3);
    for host in lab.hosts() {
        match std::env::var("SKEP_BENCH_TUNABLES") {
            Ok(tunables) => {
                let variable = format!("GLIBC_TUNABLES={tunables}");
                host.start_daemon_through(&["env", &variable], Daemon::Full, &[]);
            }
            Err(_) => host.start_daemon(Daemon::Full),
        }
    }
    form_started(lab, 1, Daemon::Full);

    sleep(Duration::from_secs(10));
    print(lab, "fresh");

    work(lab);
    print(lab, "right after work");

    let seconds = number("SKEP_BENCH_SECONDS", 300);
    sleep(Duration::from_secs(seconds));
    print(lab, &format!("{seconds} s later"));
}

fn work(lab: &Lab) {
    let manager = lab.host(1);
    manager.load_image(&large("base:1", 2, 20_000_000).archive());

    manager.shell("mkdir shop").ok();
    manager.write_file("/root/shop/compose.yml", COMPOSE.as_bytes());
    for version in 0..DEPLOYMENTS {
        let deploy = format!("cd shop; echo {version} > version; skep stack deploy -q --yes");
        manager.shell(&deploy).ok();
    }

    for command in ["service logs shop_web", "ps", "node ls", "volume ls"] {
        skep(lab, command).ok();
    }
}

fn print(lab: &Lab, when: &str) {
    for host in lab.hosts() {
        let daemon = std::fs::read_to_string(format!("/proc/{}/status", host.daemon_process()));
        let daemon = mebibytes(&daemon.expect("the daemon runs"), "RssAnon:");

        let all = status_of_all_processes(host);
        eprintln!(
            "{when:<18} {}  anonymous: {daemon:4.1} MiB the daemon, {:4.1} MiB all {} processes; \
             resident: {:4.1} MiB",
            host.name(),
            mebibytes(&all, "RssAnon:"),
            all.matches("RssAnon:").count(),
            mebibytes(&all, "RssAnon:") + largest_mapping_of_files(&all),
        );
    }
}

fn status_of_all_processes(host: &Host) -> String {
    let processes = host.skep_processes().join(" ");
    let script = format!("for it in {processes}; do cat $it/status; done");
    host.shell(&script).ok()
}

/// Returns the sum of all lines with this name.
fn mebibytes(status: &str, name: &str) -> f64 {
    values(status, name).sum()
}

/// All processes run the same program, and share its pages.
fn largest_mapping_of_files(status: &str) -> f64 {
    values(status, "RssFile:").fold(0.0, f64::max)
}

fn values(status: &str, name: &str) -> impl Iterator<Item = f64> {
    let values = status.lines().filter_map(move |it| it.strip_prefix(name));
    let kibibytes = values.filter_map(|it| it.trim_end_matches("kB").trim().parse::<f64>().ok());
    kibibytes.map(|it| it / 1024.0)
}
