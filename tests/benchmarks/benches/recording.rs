//! Makes the README's recording, `docs/images/pulled-plug.svg`: the forecast of three simulated
//! hosts, and then what happens when one of them loses its power. All output is real.
//!
//! `deploy/dev/bench recording` runs it.

use std::path::Path;
use std::time::{Duration, Instant};
use tests::cluster::{WAIT_LIMIT, boot, form, running, skep, text};
use tests::hosts::Lab;
use tests::images::testbox;

const COMPOSE: &str = r#"
services:
  web:
    image: blog:1
    command: [http, "80"]
    deploy: {replicas: 3}
  db:
    image: db:1
    command: [stamps, /data]
    volumes: [rows:/data]
volumes:
  rows: {x-standby: {failover: auto, every: 10s}}
"#;
const REPLICAS: usize = 3;
const STANDBY_LIMIT: Duration = Duration::from_secs(180);

/// The time that a reader gets for a command, and for each line of its output.
const COMMAND_SECONDS: f64 = 1.0;
const OUTPUT_SECONDS: f64 = 0.4;
/// The recording begins again so long after its last line.
const END_SECONDS: f64 = 12.0;

const COLUMN_PIXELS: f64 = 8.5;
const ROW_PIXELS: usize = 19;

fn main() -> std::io::Result<()> {
    let lab = &boot("recording", 3);
    deploy(lab);

    let mut recording = Recording::default();
    recording.run(lab, "status");

    let seconds = pull_plug(lab, 3).as_secs_f64();
    recording.comment(&format!(
        "We pull the plug of rasp3. {seconds:.1} seconds later:"
    ));
    recording.run(lab, "node ls");
    recording.run(lab, "service ls");

    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/images/pulled-plug.svg");
    std::fs::write(file, recording.to_svg())
}

fn deploy(lab: &Lab) {
    form(lab, 3);
    for image in ["blog:1", "db:1"] {
        lab.load_image(&testbox(image).archive());
    }

    lab.host(1).write_file("/root/blog.yml", COMPOSE.as_bytes());
    skep(lab, "volume create --node rasp2 blog_rows").ok();
    skep(lab, "stack deploy -q -c /root/blog.yml blog").ok();

    lab.wait_for("the standby can take over", STANDBY_LIMIT, || {
        skep(lab, "status").stdout.contains("blog_db is back")
    });
}

/// Returns the time until the host's replica runs on another one.
fn pull_plug(lab: &Lab, host: usize) -> Duration {
    let replicas_elsewhere = || {
        let mut tasks = running(lab.host(1), "blog_web");
        tasks.retain(|it| text(it, "Node") != lab.host(host).name());
        tasks.len()
    };
    assert!(replicas_elsewhere() < REPLICAS, "the host has no replica");

    let start = Instant::now();
    lab.power_off(host);
    lab.wait_for("the replica is replaced", WAIT_LIMIT, || {
        replicas_elsewhere() == REPLICAS
    });
    start.elapsed()
}

/// The lines of a terminal, which appear one after another.
#[derive(Default)]
struct Recording {
    lines: Vec<Line>,
    seconds: f64,
}

struct Line {
    text: String,
    color: &'static str,
    appears_at_seconds: f64,
}

impl Recording {
    fn run(&mut self, lab: &Lab, command: &str) {
        self.add(&format!("$ skep {command}"), "#7ee787");
        self.seconds += COMMAND_SECONDS;

        let output = skep(lab, command).ok();
        for line in output.lines() {
            self.add(line, "#e6edf3");
        }
        self.seconds += OUTPUT_SECONDS * output.lines().count() as f64;
    }

    fn comment(&mut self, text: &str) {
        for line in ["", &format!("# {text}")] {
            self.add(line, "#f2cc60");
        }
        self.seconds += COMMAND_SECONDS;
    }

    fn add(&mut self, text: &str, color: &'static str) {
        self.lines.push(Line {
            text: text.to_owned(),
            color,
            appears_at_seconds: self.seconds,
        });
    }

    /// A viewer without animations shows all lines at once.
    fn to_svg(&self) -> String {
        let columns = self.lines.iter().map(|it| it.text.chars().count()).max();
        let width = (columns.unwrap_or(0) + 4) as f64 * COLUMN_PIXELS;
        let height = (self.lines.len() + 2) * ROW_PIXELS;
        let length = self.seconds + END_SECONDS;

        let mut svg = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
             viewBox='0 0 {width} {height}' font-family='monospace' font-size='14'>\n\
             <rect width='100%' height='100%' rx='8' fill='#161b22'/>\n"
        );
        for (row, line) in self.lines.iter().enumerate() {
            let y = (row + 2) * ROW_PIXELS - 4;
            let color = line.color;
            let text = line.text.replace('&', "&amp;").replace('<', "&lt;");
            let appears_at = line.appears_at_seconds / length;

            svg += &format!(
                "<text x='16' y='{y}' fill='{color}' xml:space='preserve'>{text}\
                 <animate attributeName='opacity' values='0;1' keyTimes='0;{appears_at:.3}' \
                 calcMode='discrete' dur='{length:.1}s' repeatCount='indefinite'/></text>\n"
            );
        }
        svg + "</svg>\n"
    }
}
