//! The first page: what needs attention, the applications, and the nodes.

use super::widgets::{self, ROWS_MAX, Tone, badge};
use super::{Page, Sections, node, problems, services, tasks};
use client::views::NodeView;
use common::status::TaskView;
use common::status::problem::{ClusterStatus, Entry, entries};
use maud::{Markup, html};

/// The boxes of all nodes together show at most this many tasks.
const TASKS_MAX: usize = 400;

pub(super) async fn sections(page: &mut Page<'_>) -> Sections {
    let client = &page.session.client;
    let (status, nodes, services, tasks) = tokio::try_join!(
        client.problems(),
        client.nodes(&[]),
        client.services(),
        client.tasks(&[])
    )?;

    let mut tasks = tasks.value;
    tasks.retain(tasks::is_current);
    tasks.sort_by(|a, b| (&a.service_name, a.slot).cmp(&(&b.service_name, b.slot)));

    let cards = entries(&status.problems);

    Ok(vec![
        head(&status, &cards),
        problems::section(page, &cards).await?,
        services::by_stack(page, &services.value, services.now).await,
        node_boxes(&nodes.value, &tasks),
        super::forecast::section(page).await,
    ])
}

fn head(status: &ClusterStatus, cards: &[Entry<'_>]) -> Markup {
    let counts = [
        ("nodes", status.nodes),
        ("managers", status.managers),
        ("services", status.services),
    ];
    let unprotected = status.unprotected_volumes.len();

    html! {
        section #head {
            h1 {
                @match cards.iter().filter(|it| it.needs_attention()).count() {
                    0 if cards.is_empty() => "Nothing needs attention",
                    0 => "Work is in progress",
                    1 => "One thing needs attention",
                    count => { (count) " things need attention" }
                }
            }
            p.facts {
                @for (name, count) in counts {
                    span { b { (count.healthy) " of " (count.total) } " " (name) }
                }
                @if unprotected > 0 {
                    a href="data" {
                        (badge(Tone::Idle, &format!("{} on one disk only", widgets::counted(unprotected, "volume"))))
                    }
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
            header { b { (widgets::link("nodes", name)) } (node::badges(view)) }
            (node::meters(view))
            p.chips {
                @for task in tasks.iter().take(tasks_max) {
                    a class={ "chip " (tasks::tone(task).class()) } href={ "services/" (task.service_name) } {
                        (tasks::name(task))
                    }
                }
            }
            (widgets::more(tasks.len(), tasks_max))
        }
    }
}
