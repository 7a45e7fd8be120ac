//! The last measurements of a node, on its page.

use super::widgets::{ago, size, size_of, table, time};
use common::Stamp;
use common::node::load::Measurement;
use maud::{Markup, html};

const HEADS: [&str; 6] = [
    "Time",
    "CPU",
    "Memory",
    "~Disk free",
    "Temperature",
    "Voltage",
];
/// The earlier rows are folded away.
const OPEN_ROWS: usize = 3;

/// Renders the measurements, which are given with the newest first.
pub(super) fn section(measurements: &[Measurement], now: Stamp) -> Markup {
    let (latest, earlier) = measurements.split_at(OPEN_ROWS.min(measurements.len()));

    html! {
        section #measurements {
            @if let Some(last) = latest.first() {
                h2 { "Before the last loss of contact, " (ago(last.received, now)) }
                (table(&HEADS, &rows(latest)))
            }
            @if !earlier.is_empty() {
                details #earlier-measurements {
                    summary { "Earlier measurements" }
                    (table(&HEADS, &rows(earlier)))
                }
            }
        }
    }
}

fn rows(measurements: &[Measurement]) -> Markup {
    html! {
        @for measurement in measurements {
            @let load = measurement.load;
            tr {
                td.muted { (time(measurement.received.wall, "date")) }
                td { (load.cpu_percent) " %" }
                td { (size_of(load.memory_bytes, load.memory_total_bytes)) }
                td.wide { (size(load.disk_free_bytes)) }
                td { @if let Some(celsius) = load.temperature_celsius { (celsius) " °C" } }
                td.bad { @if load.is_under_voltage { "too low" } }
            }
        }
    }
}
