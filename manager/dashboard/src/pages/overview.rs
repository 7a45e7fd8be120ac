//! The views Now and Events.

use super::widgets::{self, ROWS_MAX, Tone};
use super::{data, node};
use crate::error::PageError;
use client::Client;
use client::views::NodeView;
use common::status::TaskView;
use common::time::calendar::rfc3339;
use maud::{Markup, html};
use proto::v1;

const EVENTS_MAX: usize = 200;
/// The boxes of all nodes together show at most this many tasks.
const TASKS_MAX: usize = 400;

pub(super) async fn now(client: &Client) -> Result<Vec<Markup>, PageError> {
    let (status, nodes, services, tasks, volumes) = tokio::try_join!(
        client.problems(),
        client.nodes(&[]),
        client.services(),
        client.tasks(&[]),
        client.volumes(&[])
    )?;

    let mut tasks = tasks.value;
    tasks.retain(widgets::is_current);
    tasks.sort_by(|a, b| (&a.service_name, a.slot).cmp(&(&b.service_name, b.slot)));

    Ok(vec![
        head(&status),
        widgets::problems(status.problems.iter()),
        node_boxes(&nodes.value, &tasks),
        widgets::services(&services.value),
        data::section(&volumes),
    ])
}

fn head(status: &v1::ListProblemsResponse) -> Markup {
    let counts = [
        ("nodes", status.nodes),
        ("managers", status.managers),
        ("services", status.services),
    ];

    html! {
        section #head {
            h1 {
                @match status.problems.len() {
                    0 => "Nothing needs attention",
                    1 => "One thing needs attention",
                    count => { (count) " things need attention" }
                }
            }
            p.facts {
                @for (name, count) in counts {
                    @let count = count.unwrap_or_default();
                    span { b { (count.healthy) " of " (count.total) } " " (name) }
                }
            }
        }
    }
}

fn node_boxes(nodes: &[NodeView], tasks: &[TaskView]) -> Markup {
    let tasks_max = TASKS_MAX / nodes.len().clamp(1, ROWS_MAX);

    html! {
        section #nodes {
            h2 { "Nodes" }
            div.cards {
                @for it in nodes.iter().take(ROWS_MAX) { (node_box(it, tasks, tasks_max)) }
            }
            (widgets::more(nodes.len(), ROWS_MAX))
        }
    }
}

fn node_box(view: &NodeView, tasks: &[TaskView], tasks_max: usize) -> Markup {
    let name = view.name.as_str();
    let tasks: Vec<_> = tasks.iter().filter(|it| it.node_name == name).collect();

    html! {
        article.card {
            header { a.name href={ "nodes/" (name) } { (name) } (node::badges(view)) }
            (node::meters(view))
            p.chips {
                @for task in tasks.iter().take(tasks_max) {
                    @let tone = widgets::tone(task).class();
                    a class={ "badge " (tone) } href={ "services/" (task.service_name) } {
                        (widgets::task_name(task))
                    }
                }
            }
            (widgets::more(tasks.len(), tasks_max))
        }
    }
}

pub(super) async fn events(client: &Client) -> Result<Vec<Markup>, PageError> {
    let events = client.events().await?.events;

    Ok(vec![html! {
        section #events {
            h1 { "Events" }
            table {
                @for it in events.iter().rev().take(EVENTS_MAX) {
                    @let time = rfc3339(it.stamp.wall);
                    @let is_bad = ["down", "fail", "fire", "miss"].contains(&it.action.as_str());
                    @let tone = if is_bad { Tone::Bad } else { Tone::Idle };
                    tr {
                        td.muted { time datetime=(time) { (time[5..19].replace('T', " ")) " UTC" } }
                        td { (widgets::badge(tone, &it.action)) }
                        td.text { span.muted { (it.kind) } " " b { (it.name) } " " (it.detail) }
                        td.wide.end.muted { (it.author) }
                    }
                }
            }
        }
    }])
}
