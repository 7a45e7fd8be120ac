//! The load of the last hour or day, as SVG.

use super::Page;
use super::widgets::{size, time};
use client::LoadOf;
use common::node::load::{HistoryPeriod, Load};
use common::node::resources::Resources;
use common::time::millis;
use common::{Stamp, WallTime};
use maud::{Markup, html};

/// A new cluster would have only a sliver at the right edge of an hour, so the chart grows.
const POINTS_OF_HOUR: [usize; 4] = [30, 90, 180, 360];
const HEIGHT: f64 = 100.0;

/// What the charts of a page show.
pub(super) struct Subject<'a> {
    pub(super) of: LoadOf<'a>,
    /// Zero means that there is no limit.
    pub(super) limits: Resources,
    /// The number and the time of each version.
    pub(super) deployments: Vec<(u32, Stamp)>,
    pub(super) now: Stamp,
}

/// One kind of load.
struct Metric {
    title: &'static str,
    read: fn(&Load) -> u64,
    display: fn(u64) -> String,
    limit: u64,
    /// Without this, noise would look like load.
    top_min: u64,
    /// The scale ends at a round number of these.
    unit: u64,
}

/// The horizontal axis, which all charts of a page share.
struct Timeline<'a> {
    subject: &'a Subject<'a>,
    period: HistoryPeriod,
    points: usize,
}

pub(super) async fn section(page: &mut Page<'_>, subject: &Subject<'_>) -> Markup {
    let period = page
        .query
        .choice("period", HistoryPeriod::VALUES)
        .unwrap_or_default();
    let history = page.session.client.load_history(subject.of, period);
    let loads = page.cache.loads.get(history).await;

    let points = match period {
        HistoryPeriod::Hour => POINTS_OF_HOUR.into_iter().find(|it| *it >= loads.len()),
        HistoryPeriod::Day => None,
    };
    let timeline = Timeline {
        subject,
        period,
        points: points.unwrap_or(period.points()),
    };

    let path = match subject.of {
        LoadOf::Service(name) => format!("services/{name}"),
        LoadOf::Node(name) => format!("nodes/{name}"),
    };
    let has_cpu_only = |it: &Load| it.memory_bytes.is_none();
    let is_uncounted = loads.iter().all(has_cpu_only) && loads.iter().any(|it| it.millicores > 0);

    html! {
        section #load {
            div.heading {
                h2 { "Load" }
                div.switch {
                    @for (name, it) in HistoryPeriod::VALUES {
                        a href={ (path) "?period=" (name) } aria-current=[(*it == period).then_some("true")] {
                            (name)
                        }
                    }
                }
            }
            div.cards { @for metric in metrics(subject) { (chart(&metric, loads, &timeline)) } }
            @if is_uncounted {
                p.muted {
                    "Memory is not counted: add cgroup_enable=memory to cmdline.txt, and reboot."
                }
            }
        }
    }
}

fn metrics(subject: &Subject<'_>) -> Vec<Metric> {
    let cpu = Metric {
        title: "CPU cores",
        read: |it| it.millicores.into(),
        display: |it| format!("{}", (it as f64 / 10.0).round() / 100.0),
        limit: subject.limits.cpu_nanos / 1_000_000,
        top_min: 100,
        unit: 1,
    };
    let memory = Metric {
        title: "Memory",
        read: |it| it.memory_bytes.unwrap_or(0),
        display: size,
        limit: subject.limits.memory_bytes,
        top_min: 4 << 20,
        unit: 1 << 20,
    };
    let connections = Metric {
        title: "Connections per second",
        read: |it| it.requests.into(),
        display: |it| it.to_string(),
        limit: 0,
        top_min: 10,
        unit: 1,
    };

    match subject.of {
        LoadOf::Service(_) => vec![cpu, memory, connections],
        LoadOf::Node(_) => vec![cpu, memory],
    }
}

/// Returns the top of the scale: the limit, or else a round number whose half is round too.
fn top_of(metric: &Metric, peak: u64) -> u64 {
    if metric.limit >= peak.max(1) {
        return metric.limit;
    }

    let needed = peak.max(metric.top_min).div_ceil(metric.unit);
    let magnitude = 10_u64.pow(needed.ilog10());
    let mut round = [1, 2, 4, 6, 8, 10].into_iter().map(|it| it * magnitude);
    round.find(|it| *it >= needed).unwrap_or(needed) * metric.unit
}

/// The newest load comes first. It is at x = 0, and older ones are to its left.
fn chart(metric: &Metric, loads: &[Load], timeline: &Timeline<'_>) -> Markup {
    let values: Vec<u64> = loads.iter().map(metric.read).collect();
    let top = top_of(metric, values.iter().copied().max().unwrap_or(0));
    let y = |value: u64| format!("{:.1}", HEIGHT - HEIGHT * value as f64 / top as f64);

    let width = timeline.points - 1;
    let points = values
        .iter()
        .enumerate()
        .map(|(age, it)| format!("-{age},{} ", y(*it)));
    let line: String = points.collect();
    let texts: Vec<String> = values.iter().map(|it| (metric.display)(*it)).collect();

    html! {
        figure.card data-values=(texts.join("|")) data-step=(timeline.period.step().as_secs()) {
            figcaption {
                span.muted { (metric.title) }
                span {
                    b { (texts.first().map_or("–", String::as_str)) }
                    @if metric.limit > 0 { span.muted { " of " ((metric.display)(metric.limit)) } }
                }
            }
            div.scale {
                span { ((metric.display)(top)) } span { ((metric.display)(top / 2)) } span { "0" }
            }
            svg viewBox={ "-" (width) " 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
                path.grid d={ "M0,0h-" (width) "M0,50h-" (width) "M0,100h-" (width) } {}
                polygon points={ "0,100 " (line) "-" (values.len().saturating_sub(1)) ",100" } {}
                polyline points=(line) {}
                @if metric.limit > 0 { path.limit d={ "M0," (y(metric.limit)) "h-" (width) } {} }
                (timeline.marks())
            }
            (timeline.labels())
        }
    }
}

impl Timeline<'_> {
    fn marks(&self) -> Markup {
        let Subject {
            deployments, now, ..
        } = self.subject;

        html! {
            @for (number, since) in deployments {
                @let age = since.age(*now).as_secs() / self.period.step().as_secs();
                @if age < self.points as u64 {
                    path.mark d={ "M-" (age) ",0v100" } { title { "version " (number) } }
                }
            }
        }
    }

    fn labels(&self) -> Markup {
        let length = millis(self.period.step()) * self.points as u64;
        // With seconds, each update would replace the charts.
        let minute = self.subject.now.wall.0 / 60_000 * 60_000;
        let before = |millis: u64| time(WallTime(minute.saturating_sub(millis)), "clock");

        html! { p.axis { (before(length)) (before(length / 2)) span { "now" } } }
    }
}
