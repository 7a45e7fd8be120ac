//! The views Now and Events.

use super::node;
use super::widgets::{self, ROWS_MAX};
use crate::api::{Api, Reply};
use common::status::TaskView;
use common::time::calendar::rfc3339;
use maud::{Markup, html};
use proto::v1;

const EVENTS_MAX: usize = 200;
/// Of all nodes together.
const TASKS_MAX: usize = 400;

pub(super) async fn now(api: &Api) -> Reply<Vec<Markup>> {
    let tasks = api.tasks(v1::ListTasksRequest::default());
    let (status, (nodes, _), (services, _), mut tasks) =
        tokio::try_join!(api.problems(), api.nodes(None), api.services(None), tasks)?;
    tasks.retain(widgets::is_current);
    tasks.sort_by(|a, b| (&a.service_name, a.slot).cmp(&(&b.service_name, b.slot)));
    let counts = [
        ("nodes", status.nodes),
        ("managers", status.managers),
        ("services", status.services),
    ];
    let head = html! {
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
    };
    let tasks_max = TASKS_MAX / nodes.len().clamp(1, ROWS_MAX);
    let boxes = html! {
        section #nodes {
            h2 { "Nodes" }
            div.cards {
                @for it in nodes.iter().take(ROWS_MAX) { (node_box(it, &tasks, tasks_max)) }
            }
            (widgets::more(nodes.len(), ROWS_MAX))
        }
    };
    Ok(vec![
        head,
        widgets::problems(status.problems.iter()),
        boxes,
        widgets::services(&services),
    ])
}

fn node_box(view: &v1::NodeView, tasks: &[TaskView], tasks_max: usize) -> Markup {
    let name = view.node.as_ref().map_or("", |it| &it.name);
    let tasks: Vec<_> = tasks.iter().filter(|it| it.node_name == name).collect();
    html! {
        article.card {
            header { a.name href={ "nodes/" (name) } { (name) } (node::badges(view)) }
            (node::meters(view))
            p.chips {
                @for task in tasks.iter().take(tasks_max) {
                    a class={ "badge " (widgets::tone(task)) } href={ "services/" (task.service_name) } {
                        (widgets::task_name(task))
                    }
                }
            }
            (widgets::more(tasks.len(), tasks_max))
        }
    }
}

pub(super) async fn events(api: &Api) -> Reply<Vec<Markup>> {
    let events = api.events().await?;
    Ok(vec![html! {
        section #events {
            h1 { "Events" }
            table {
                @for it in events.iter().rev().take(EVENTS_MAX) {
                    @let time = rfc3339(it.stamp.wall);
                    @let is_bad = ["down", "fail", "fire", "miss"].contains(&it.action.as_str());
                    tr {
                        td.muted { time datetime=(time) { (time[5..19].replace('T', " ")) " UTC" } }
                        td { (widgets::badge(if is_bad { "bad" } else { "idle" }, &it.action)) }
                        td.text { span.muted { (it.kind) } " " b { (it.name) } " " (it.detail) }
                        td.wide.end.muted { (it.author) }
                    }
                }
            }
        }
    }])
}
