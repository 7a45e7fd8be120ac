//! A producer under a growing load: with one replica, with a script that asks Prometheus, and with
//! skep's autoscaling. Prints the figures, and draws `docs/images/autoscaling.svg`.
//!
//! `deploy/dev/bench autoscaling` runs it, for six minutes.

use std::path::Path;
use std::time::{Duration, Instant};
use tests::cluster::{boot, form_started, rows, text};
use tests::hosts::{Daemon, Host, binary};

/// Each client sends up to five requests per second, and a replica can answer about 18.
const CLIENTS: [u32; 5] = [1, 4, 8, 12, 16];
const STAGE_SECONDS: usize = 20;
const PRODUCER: &str = "--name producer --limit-cpu 0.2 -p 5000:5000 box:1 produce 5000 10";
const PROMETHEUS: &str = "
global: {scrape_interval: 5s}
scrape_configs: [{job_name: skep, static_configs: [{targets: ['rasp1:7379', 'rasp2:7379', 'rasp3:7379']}]}]
";
/// Like the script of the workshop: one more replica whenever the average is above the target.
const SCRIPT: &str = r#"replicas=1
for _ in $(seq 9); do
    sleep 10
    curl -s localhost:9090/api/v1/query --data-urlencode \
        'query=avg(rate(container_cpu_usage_seconds_total[30s])) > 0.2 * 0.6' | grep -q '"value"' || continue
    [ $replicas = 5 ] || replicas=$((replicas + 1))
    skep service scale -d producer=$replicas
done"#;
/// Name, color, flags and script.
const VARIANTS: [(&str, &str, &str, &str); 3] = [
    ("one replica", "#999", "", ""),
    ("script", "#2f6fc2", "", SCRIPT),
    ("skep", "#d08a00", "--scale-max 5 --scale-cpu 60%", ""),
];

#[derive(Default)]
struct Run {
    /// For each second.
    answers: Vec<f64>,
    latency_millis: Vec<f64>,
    failures: f64,
    /// The time in seconds, the running replicas and the desired ones.
    replicas: Vec<[f64; 3]>,
}

fn main() {
    let runs = VARIANTS.map(|(_, _, flags, script)| measure(flags, script));
    let total = |run: &Run| run.answers.iter().sum::<f64>();
    for ((name, ..), run) in VARIANTS.iter().zip(&runs) {
        let second = |column: usize| {
            let found = run.replicas.iter().find(|it| it[column] > 1.0);
            found.map_or("never".to_owned(), |it| {
                format!("{:.1} s", it[0] - STAGE_SECONDS as f64)
            })
        };
        let gain = 100.0 * (total(run) / total(&runs[0]) - 1.0);
        eprintln!(
            "{name:12} {} answers ({gain:+.0} %), {} failures; after the first step: decision {}, serving {}",
            total(run),
            run.failures,
            second(2),
            second(1)
        );
    }
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/images/autoscaling.svg");
    std::fs::write(file, plot(&runs)).expect("the folder exists");
}

fn measure(flags: &str, script: &str) -> Run {
    let lab = boot("scale-bench", 3);
    lab.hosts()
        .for_each(|it| it.start_daemon_with(Daemon::Full, &["--metrics-addr", "0.0.0.0:7379"]));
    form_started(&lab, 1, Daemon::Full);
    let host = lab.host(1);
    host.write_file("/root/prometheus.yml", PROMETHEUS.as_bytes());
    let prometheus = format!(
        "cd /root; exec {} --config.file=prometheus.yml",
        binary("tools/prometheus").display()
    );
    host.start_program(
        "prometheus",
        &["sh".to_owned(), "-c".to_owned(), prometheus],
    );
    host.shell(&format!("skep service create -q {flags} {PRODUCER}"))
        .ok();
    let mut run = Run::default();
    let start = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| host.shell(script).ok());
        let load = scope.spawn(|| CLIENTS.map(|it| consume(host, it)).concat());
        while !load.is_finished() {
            let service = &rows(host, &["service", "ls"])[0];
            let numbers: Vec<f64> = text(service, "Replicas")
                .split(['/', ' '])
                .flat_map(str::parse)
                .collect();
            run.replicas
                .push([start.elapsed().as_secs_f64(), numbers[0], numbers[1]]);
            std::thread::sleep(Duration::from_millis(100));
        }
        for line in load.join().expect("the load has run") {
            let numbers: Vec<f64> = line.split(' ').flat_map(str::parse).collect();
            run.answers.push(numbers[0]);
            run.latency_millis.push(numbers[1]);
            run.failures += numbers[2];
        }
    });
    run
}

fn consume(host: &Host, clients: u32) -> Vec<String> {
    let program = binary("testbox");
    let address = host.address();
    host.shell(&format!(
        "{} consume {address}:5000 {clients} {STAGE_SECONDS}",
        program.display()
    ))
    .lines()
}

type Line = (&'static str, Vec<[f64; 2]>);

fn plot(runs: &[Run]) -> String {
    let by_second = |it: &[f64]| {
        it.iter()
            .zip(1..)
            .map(|(value, at)| [f64::from(at), *value])
            .collect()
    };
    let lines = |points: &dyn Fn(&Run) -> Vec<[f64; 2]>| {
        VARIANTS
            .iter()
            .zip(runs)
            .map(|(it, run)| (it.1, points(run)))
            .collect::<Vec<Line>>()
    };
    let offered = CLIENTS
        .map(|it| [5.0 * f64::from(it); STAGE_SECONDS])
        .concat();
    let panels = [
        (
            "offered requests per second",
            vec![("#333", by_second(&offered))],
        ),
        (
            "running replicas",
            lines(&|run| {
                run.replicas
                    .iter()
                    .step_by(4)
                    .map(|it| [it[0], it[1]])
                    .collect()
            }),
        ),
        ("answers per second", lines(&|run| by_second(&run.answers))),
        (
            "median latency in ms",
            lines(&|run| by_second(&run.latency_millis)),
        ),
    ];
    let mut svg = r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 700 620" font-family="sans-serif" font-size="12"><rect width="700" height="620" fill="#fff"/>"##.to_owned();
    for ((name, color, ..), x) in VARIANTS.iter().zip([440, 540, 610]) {
        svg += &format!(r#"<text x="{x}" y="22" fill="{color}" font-weight="bold">{name}</text>"#);
    }
    for ((title, lines), bottom) in panels.iter().zip([140.0, 290.0, 440.0, 590.0]) {
        svg += &panel(title, lines, bottom);
    }
    for second in (0..=offered.len()).step_by(STAGE_SECONDS) {
        svg += &format!(
            r#"<text x="{}" y="608" text-anchor="middle">{second} s</text>"#,
            50 + 6 * second
        );
    }
    svg + "</svg>\n"
}

fn panel(title: &str, lines: &[Line], bottom: f64) -> String {
    let max = lines
        .iter()
        .flat_map(|it| &it.1)
        .map(|it| it[1])
        .fold(1.0, f64::max);
    let mut svg = format!(
        r##"
<g transform="translate(50 {bottom})"><path d="M0 -105V0H600" fill="none" stroke="#bbb"/><text y="-116">{title}</text><text x="-6" y="-100" text-anchor="end">{max}</text><text x="-6" text-anchor="end">0</text>"##
    );
    for (color, points) in lines {
        let point = |[x, y]: &[f64; 2]| format!("{:.0},{:.0} ", 6.0 * x, -105.0 * y / max);
        let points: String = points.iter().map(point).collect();
        svg += &format!(
            r#"<polyline fill="none" stroke="{color}" stroke-width="2" points="{points}"/>"#
        );
    }
    svg + "</g>"
}
