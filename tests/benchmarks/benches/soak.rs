//! Soak test: three managers deploy, sync and back up for hours, beside a busy Postgres. It fails
//! if memory, file descriptors, disk usage or the writes for each round keep growing, or if a
//! confirmed row is missing in the database or in its last backup.
//!
//! `deploy/dev/bench soak` runs it. It needs Postgres and restic. `SKEP_BENCH_MINUTES` sets its
//! length. In a short run, a history that has not reached its limit may look like a leak.

use benchmarks::cost::Counters;
use benchmarks::growth::Series;
use benchmarks::shop::{Journal, SELECT_ROWS};
use common::node::load::HistoryPeriod;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tests::cluster::{WAIT_LIMIT, boot, containers, form_started, skep};
use tests::database::Database;
use tests::domains::visit;
use tests::hosts::{Daemon, Host, Lab, allocator_settings};
use tests::torture::number;

const MINUTES: u64 = 120;
/// A round that is done sooner waits for the rest of this time. The syncs go on all the while, so
/// only rounds of the same length write the same amount.
const ROUND: Duration = Duration::from_secs(20);
/// After so many rounds, the cluster rests before it is measured. tokio's blocking pool keeps the
/// threads of its busiest moment, with their stacks, until they have been idle for 10 s.
const ROUNDS_PER_REST: usize = 10;
const REST: Duration = Duration::from_secs(30);
const UPDATES_PER_ROUND: usize = 4;
/// Each round also deploys a stack that it removes again.
const DEPLOYMENTS_PER_ROUND: usize = UPDATES_PER_ROUND + 1;
const HEALTHY_LIMIT: Duration = Duration::from_secs(180);
/// A node keeps the load of this many services for a day, also after they have been removed.
/// This is `SERIES_MAX` in `agent_core::usage`.
const LOAD_HISTORIES: usize = 128;
const SERVICES_PER_FILLER: usize = 16;
const SELECT: [&str; 5] = ["exec", "shop_db", "/bin/sh", "-c", SELECT_ROWS];

const SITE: &str = r#"
services:
  web:
    image: box:1
    command: [http, "80"]
    x-domain: NAME.local:80
    stop_signal: SIGKILL
    configs: [settings]
    deploy: {update_config: {order: start-first, monitor: 0s}}
configs:
  settings: {content: "version VERSION"}
"#;

const FILLER_SERVICE: &str = r#"
  NAME:
    image: box:1
    command: [http, "80"]
    stop_signal: SIGKILL
    deploy: {mode: global}
"#;

/// Something that must not grow without a bound.
struct Gauge {
    name: &'static str,
    /// Prints numbers, whose sum is the value. `$processes` are skep's folders in `/proc`.
    script: &'static str,
    /// How far the level of the value may move by chance.
    noise: u64,
}

const WRITTEN: &str = "KiB written in a round";

const GAUGES: [Gauge; 12] = [
    Gauge {
        name: "KiB of anonymous memory",
        script: "for it in $processes; do awk '/^RssAnon/ {print $2}' $it/status; done",
        noise: 0,
    },
    Gauge {
        name: "file descriptors",
        script: "for it in $processes; do ls $it/fd | wc -l; done",
        noise: 0,
    },
    Gauge {
        name: "threads",
        script: "for it in $processes; do ls $it/task | wc -l; done",
        // The syncs go on during a rest, so some threads of the pools still come and go.
        noise: 2,
    },
    Gauge {
        name: "bytes of the cluster state",
        script: "skep backup save --no-passphrase - | wc -c",
        noise: 0,
    },
    Gauge {
        name: "KiB of the Raft database",
        script: "du -sk /var/lib/skep/store | cut -f 1",
        // With the same content, sled's file grows and shrinks by some segments of 512 KiB. A log
        // that is not compacted adds more than this, and the gauge above shows a smaller leak.
        noise: 3 * 512,
    },
    Gauge {
        name: "KiB of other files in /var/lib/skep",
        script: "du -sk --exclude store --exclude reserve /var/lib/skep | cut -f 1",
        noise: 0,
    },
    Gauge {
        name: "files in /var/lib/skep and /run/skep",
        script: "find /var/lib/skep /run/skep | wc -l",
        noise: 0,
    },
    Gauge {
        name: "containers",
        script: "docker ps -aq | wc -l",
        noise: 0,
    },
    Gauge {
        name: "networks and volumes",
        script: "docker network ls -q | wc -l; docker volume ls -q | wc -l",
        noise: 0,
    },
    Gauge {
        name: "mounts",
        script: "wc -l </proc/mounts",
        noise: 0,
    },
    Gauge {
        name: "routes",
        script: "ip route show table all | wc -l",
        noise: 0,
    },
    Gauge {
        name: "words in the firewall's rules",
        script: "nft list ruleset | wc -w",
        noise: 0,
    },
];

/// The measurements of one node, with one value for each round.
struct Measurements<'a> {
    host: &'a Host,
    gauges: [Series; GAUGES.len()],
    written: Series,
    written_bytes: u64,
}

fn main() {
    let lab = &boot("soak", 3);
    start_cluster(lab);
    fill_load_histories(lab);

    let journal = start_shop(lab);
    start_site(lab);

    let mut nodes: Vec<Measurements<'_>> = lab.hosts().map(Measurements::new).collect();
    let length = Duration::from_secs(60 * number("SKEP_BENCH_MINUTES", MINUTES));
    let start = Instant::now();
    let mut rounds = 0;

    while start.elapsed() < length {
        let round_start = Instant::now();
        rounds += 1;
        play_round(lab, rounds);
        sleep(ROUND.saturating_sub(round_start.elapsed()));
        if rounds % ROUNDS_PER_REST == 0 {
            sleep(REST);
        }

        nodes.iter_mut().for_each(Measurements::add);
        eprintln!("round {rounds} after {} s", start.elapsed().as_secs());
    }

    let growing = print_table(&nodes);
    let rows = check_rows(lab, &journal);
    let deployments = rounds * DEPLOYMENTS_PER_ROUND;
    eprintln!("\n{deployments} deployments and {rounds} backups; all {rows} rows are there");

    lab.wait_for("nothing needs attention", HEALTHY_LIMIT, || {
        skep(lab, "status --check").is_ok()
    });

    let rows = check_last_backup(lab, &journal);
    eprintln!("all {rows} rows are in the last backup");

    assert!(growing.is_empty(), "these keep growing: {growing:?}");
}

/// Starts three managers without glibc's cache of freed memory for each thread (tcache). That cache
/// has a limit, but it fills for hours, by 2 to 3 MiB. A leak of this size would look the same.
fn start_cluster(lab: &Lab) {
    let variable = format!("{}:glibc.malloc.tcache_count=0", allocator_settings());
    for host in lab.hosts() {
        host.start_daemon_through(&["env", &variable], Daemon::Full, &[]);
    }

    form_started(lab, 3, Daemon::Full);
}

/// Runs and removes services until each node has as many load histories as it keeps. The rounds
/// alone would add them one by one until the end, and they need 1 MiB together.
fn fill_load_histories(lab: &Lab) {
    let services: String = (0..SERVICES_PER_FILLER)
        .map(|index| FILLER_SERVICE.replace("NAME", &format!("service{index}")))
        .collect();
    let compose = format!("services:{services}");
    lab.host(1)
        .write_file("/root/filler.yml", compose.as_bytes());

    for index in 0..LOAD_HISTORIES / SERVICES_PER_FILLER {
        let stack = format!("filler{index}");
        skep(lab, &format!("stack deploy -q -c /root/filler.yml {stack}")).ok();

        // A history begins with the first step in which a task runs.
        sleep(HistoryPeriod::Hour.step());
        skep(lab, &format!("stack rm {stack}")).ok();
    }
}

/// Starts Postgres with a standby and backups, and an application that inserts rows.
fn start_shop(lab: &Lab) -> Journal {
    let manager = lab.host(1);
    manager.load_image(&Database::Postgres.image().archive());

    let journal = Journal::create(lab);
    let compose = journal.compose_file("{every: 2s}");
    manager.write_file("/root/shop.yml", compose.as_bytes());
    skep(lab, "stack deploy -q -c /root/shop.yml shop").ok();

    let passphrase = runtime::clock::seed().to_string();
    manager.write_file("/root/passphrase", passphrase.as_bytes());
    let target = lab.folder().join("backups").display().to_string();
    let options = "--passphrase-file /root/passphrase --keep-last 3";
    skep(lab, &format!("backup setup {options} {target}")).ok();

    journal
}

fn start_site(lab: &Lab) {
    deploy_site(lab, "site", "0");

    lab.wait_for("the local CA exists", WAIT_LIMIT, || {
        lab.host(1).shell("skep domain ca >ca.pem").is_ok()
    });
}

fn deploy_site(lab: &Lab, name: &str, version: &str) {
    let compose = SITE.replace("NAME", name).replace("VERSION", version);
    lab.host(1).write_file("/root/site.yml", compose.as_bytes());

    skep(lab, &format!("stack deploy -q -c /root/site.yml {name}")).ok();
}

fn play_round(lab: &Lab, round: usize) {
    for update in 0..UPDATES_PER_ROUND {
        deploy_site(lab, "site", &format!("{round}.{update}"));
    }
    for host in lab.hosts() {
        visit(lab, host, "https://site.local", "").ok();
    }

    // A new name in each round shows what skep remembers of things that are gone.
    let preview = format!("preview{round}");
    deploy_site(lab, &preview, "0");
    skep(lab, &format!("stack rm {preview}")).ok();

    skep(lab, "logs site_web").ok();
    skep(lab, "exec site_web /testbox cat /settings").ok();
    skep(lab, "backup run").ok();
}

impl<'a> Measurements<'a> {
    fn new(host: &'a Host) -> Measurements<'a> {
        Measurements {
            host,
            gauges: Default::default(),
            written: Series::default(),
            written_bytes: written_bytes(host),
        }
    }

    fn add(&mut self) {
        for (gauge, series) in GAUGES.iter().zip(&mut self.gauges) {
            series.push(gauge.read(self.host));
        }

        let before = std::mem::replace(&mut self.written_bytes, written_bytes(self.host));
        self.written.push((self.written_bytes - before) / 1024);
    }
}

/// The bytes that the daemon and its finished child processes have written since its start.
fn written_bytes(host: &Host) -> u64 {
    Counters::of(&[host.daemon_process()]).written_bytes
}

impl Gauge {
    fn read(&self, host: &Host) -> u64 {
        let processes = host.skep_processes().join(" ");

        // A process or a file may disappear meanwhile, so the exit code says nothing.
        let script = format!("set +e; processes='{processes}'; {}", self.script);
        let output = host.shell(&script);
        assert!(!output.stdout.is_empty(), "{output:?}");

        let parse = |it: &str| it.parse::<u64>().expect("a gauge prints numbers");
        output.stdout.split_whitespace().map(parse).sum()
    }
}

/// Prints the range of each value in each quarter of the run. Returns those that keep growing.
fn print_table(nodes: &[Measurements<'_>]) -> Vec<String> {
    eprintln!("\n| | First quarter | Second | Third | Last |\n|---|--:|--:|--:|--:|");

    let mut growing = Vec::new();
    for node in nodes {
        let gauges = GAUGES.iter().map(|it| (it.name, it.noise));
        let gauges = gauges.zip(&node.gauges);

        for ((name, noise), series) in gauges.chain([((WRITTEN, 0), &node.written)]) {
            let row = format!("{}: {name}", node.host.name());
            let quarters = series.quarters().map(|it| it.to_string());
            eprintln!("| {row} | {} |", quarters.join(" | "));

            if series.keeps_growing(noise) {
                growing.push(row);
            }
        }
    }
    growing
}

/// Asserts that Postgres has each row that it has confirmed, and returns their number.
fn check_rows(lab: &Lab, journal: &Journal) -> usize {
    let confirmed = journal.confirmed().len();
    assert!(confirmed > 0, "the application has written nothing");

    let lost = journal.lost(|| lab.host(1).skep(&SELECT).lines());
    assert!(lost.is_empty(), "confirmed rows are lost: {lost:?}");

    confirmed
}

/// Replaces the database with a backup, and checks its rows. After an hour, most of its files are
/// old, and restic reads them in place. Shorter tests only have databases that are copied whole.
fn check_last_backup(lab: &Lab, journal: &Journal) -> usize {
    skep(lab, "service rm shop_app").ok();
    lab.wait_for("the application has stopped", WAIT_LIMIT, || {
        lab.hosts().all(|it| containers(it, "shop_app").is_empty())
    });

    skep(lab, "backup run").ok();
    skep(lab, "snapshot restore --yes shop_rows").ok();
    lab.wait_for("Postgres answers", HEALTHY_LIMIT, || {
        lab.host(1).skep(&SELECT).is_ok()
    });

    check_rows(lab, journal)
}
