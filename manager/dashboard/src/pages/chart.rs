//! The load of the last hour, as SVG.

use super::widgets::size;
use client::{Client, LoadOf};
use common::node::load::{HISTORY_POINTS, HISTORY_STEP, Load};
use maud::{Markup, html};
use std::time::Duration;
use tokio::time::Instant;

/// A new cluster would otherwise have only a sliver at the right edge.
const POINTS_MIN: usize = 30;
const FIRST_PAINT_LIMIT: Duration = Duration::from_millis(20);

/// The section with the charts. The nodes are only asked again when they have a new sample.
#[derive(Default)]
pub(crate) struct Charts {
    last: Option<(Instant, Markup)>,
    /// How long to wait for the nodes. A live update brings the charts later.
    limit: Option<Duration>,
}

impl Charts {
    pub(super) fn for_first_paint() -> Charts {
        Charts {
            last: None,
            limit: Some(FIRST_PAINT_LIMIT),
        }
    }

    pub(super) async fn section(&mut self, client: &Client, of: LoadOf<'_>) -> Markup {
        if let Some((drawn_at, section)) = &self.last
            && drawn_at.elapsed() < HISTORY_STEP
        {
            return section.clone();
        }

        let is_service = matches!(of, LoadOf::Service(_));
        let limit = match self.limit {
            Some(limit) if is_service => limit,
            Some(_) | None => Duration::MAX,
        };
        let loads = match tokio::time::timeout(limit, client.load_history(of)).await {
            Ok(Ok(loads)) => loads,
            // The rest of the page is useful without a leader, too.
            Ok(Err(_)) | Err(_) => Vec::new(),
        };

        let series = |read: fn(&Load) -> u64| loads.iter().map(read).collect::<Vec<_>>();
        let cpu = series(|it| it.millicores.into());
        let memory = series(|it| it.memory_bytes.unwrap_or(0));
        let is_uncounted = !memory.is_empty() && memory.iter().all(|it| *it == 0);

        let section = html! {
            section #load .cards {
                (chart("CPU", &cpu, 100, |it| format!("{:.2} cores", it as f64 / 1000.0)))
                @if is_uncounted {
                    p.card.muted {
                        "Memory is not counted: add cgroup_enable=memory to cmdline.txt, and reboot."
                    }
                } @else { (chart("Memory", &memory, 1 << 20, size)) }
                @if is_service {
                    (chart("Connections", &series(|it| it.requests.into()), 10, |it| format!("{it}/s")))
                }
            }
        };

        self.last = Some((Instant::now(), section.clone()));
        section
    }
}

/// Draws values, of which the newest comes first. The scale goes at least up to `top_min`, because
/// noise would otherwise look like load.
fn chart(title: &str, values: &[u64], top_min: u64, display: fn(u64) -> String) -> Markup {
    let peak = values.iter().copied().max().unwrap_or(0);
    let top = peak.max(top_min) as f64;
    let points = values.len().clamp(POINTS_MIN, HISTORY_POINTS);
    let minutes = HISTORY_STEP.as_secs() * points as u64 / 60;

    // The newest value is at x = 0, and older ones are to its left.
    let mut line = String::new();
    for (age, value) in values.iter().take(points).enumerate() {
        let y = 100.0 - 90.0 * *value as f64 / top;
        line += &format!("-{age},{y:.0} ");
    }

    html! {
        figure.card {
            figcaption {
                span.muted { (title) } b {
                    (values.first().map_or("–".to_owned(), |it| display(*it)))
                }
            }
            svg viewBox={ "-" (points - 1) " 0 " (points - 1) " 102" }
                preserveAspectRatio="none" aria-hidden="true" {
                polygon points={ "0,102 " (line) "-" (values.len().saturating_sub(1)) ",102" } {}
                polyline points=(line) {}
            }
            p.axis { span { (minutes) " min" } span { "peak " (display(peak)) } }
        }
    }
}
