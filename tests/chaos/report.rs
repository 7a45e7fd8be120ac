//! The summary of a run.

use crate::HOSTS;
use crate::faults::{Fault, KINDS};
use crate::replacements::Replacements;
use std::time::Duration;

const PIXELS_PER_SECOND: f64 = 8.0;
const ROW_PIXELS: usize = 30;

pub(crate) struct Round {
    pub(crate) faults: Vec<Fault>,
    pub(crate) broken: Duration,
    /// From the end of the faults until all checks succeed.
    pub(crate) recovery: Duration,
    pub(crate) requests: usize,
    pub(crate) failed: usize,
    pub(crate) replacements: Replacements,
}

/// A round with several faults counts for each of them.
pub(crate) fn table(rounds: &[Round]) -> String {
    let mut table =
        "FAULT            ROUNDS  MEDIAN RECOVERY  LONGEST  REPLACED TASKS  FAILED REQUESTS\n"
            .to_owned();
    for kind in KINDS {
        let mut rounds: Vec<&Round> = rounds
            .iter()
            .filter(|it| it.faults.iter().any(|it| it.kind == kind))
            .collect();
        rounds.sort_by_key(|it| it.recovery);
        let Some(longest) = rounds.last().map(|it| it.recovery) else {
            continue;
        };
        let name = format!("{kind:?}");
        let count = rounds.len();
        let median = rounds[rounds.len() / 2].recovery;
        let failed: usize = rounds.iter().map(|it| it.failed).sum();
        let all: usize = rounds.iter().map(|it| it.requests).sum();
        let replaced: usize = rounds.iter().map(|it| it.replacements.replaced).sum();
        let allowed: usize = rounds.iter().map(|it| it.replacements.allowed).sum();
        let replaced = format!("{replaced} of {allowed}");
        table += &format!(
            "{name:16} {count:6} {median:>16.1?} {longest:>8.1?}  {replaced:14}  {failed} of {all}\n"
        );
    }
    table
}

/// One row for the faults of each host, and one for the recoveries.
pub(crate) fn timeline(rounds: &[Round]) -> String {
    let mut shapes = String::new();
    let mut x = 70.0;
    let mut bar = |row: usize, x: f64, width: f64, color: &str, label: String| {
        let y = row * ROW_PIXELS;
        shapes +=
            &format!("<rect x='{x:.0}' y='{y}' width='{width:.0}' height='24' fill='{color}'/>");
        shapes += &format!("<text x='{x:.0}' y='{y}' dx='3' dy='16'>{label}</text>\n");
    };
    bar(0, 0.0, 0.0, "none", "recovery".to_owned());
    (1..=HOSTS).for_each(|it| bar(it, 0.0, 0.0, "none", format!("rasp{it}")));
    for round in rounds {
        let [broken, recovery] =
            [round.broken, round.recovery].map(|it| it.as_secs_f64() * PIXELS_PER_SECOND);
        round
            .faults
            .iter()
            .for_each(|it| bar(it.host, x, broken, "#f4a6a0", format!("{:?}", it.kind)));
        bar(
            0,
            x + broken,
            recovery,
            "#a8dab5",
            format!("{:.1?}", round.recovery),
        );
        x += broken + recovery;
    }
    let size = format!("width='{x:.0}' height='{}'", (HOSTS + 1) * ROW_PIXELS);
    let style = "style='font: 12px sans-serif; background: white'";
    format!("<svg xmlns='http://www.w3.org/2000/svg' {size} {style}>\n{shapes}</svg>\n")
}
