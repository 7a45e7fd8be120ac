//! The live log on the page of a service, and the page that searches it.

use super::widgets::{ROWS_MAX, counted, link};
use super::{Page, Sections};
use crate::fields::Fields;
use crate::logs::{self, Filter, SEARCHED_LINES_PER_TASK};
use client::{LogLine, LogSource};
use common::Name;
use common::status::TaskView;
use common::task::Slot;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// The lines are not part of the sections, so that an update does not replace them.
pub(super) fn live(service: &Name, tasks: &[TaskView]) -> [Markup; 2] {
    [
        html! { section #log-filter { h2 { "Log" } (filter(service, tasks, &Fields::default())) } },
        html! { section #logs { div.log.tall data-filtered {} } },
    ]
}

pub(super) async fn sections(page: &mut Page<'_>, service: &Name) -> Sections {
    let client = &page.session.client;
    let tasks = client.tasks(&[service.to_string()]).await?.value;
    let found = logs::search(client, service, &Filter::of(page.query)).await?;

    Ok(vec![
        html! {
            section #head {
                h1 { "Log of " (link("services", service)) }
                p.facts {
                    span {
                        (counted(found.count, "line")) " among the last " (SEARCHED_LINES_PER_TASK) " of each task"
                        @if found.count > found.lines.len() {
                            "; these are the newest " (found.lines.len())
                        }
                    }
                    @if !found.is_complete {
                        span.bad { "The search has ended early, so lines may be missing." }
                    }
                }
            }
        },
        html! { section #log-filter { (filter(service, &tasks, page.query)) } },
        html! { section #logs { div.log.full { @for line in &found.lines { (log_line(line)) } } } },
    ])
}

fn filter(service: &Name, tasks: &[TaskView], query: &Fields) -> Markup {
    let label = |task: &TaskView| match task.slot {
        Slot::Replica(_) => task.name(),
        Slot::Node(_) => task.node_name.clone(),
    };
    let slots: BTreeMap<_, _> = tasks.iter().map(|it| (it.slot, it)).collect();

    html! {
        form.actions.filter action={ "logs/" (service) } {
            input.grow type="search" name="text" value=(query.text("text")) placeholder="Filter" aria-label="Text";
            select name="task" aria-label="Task" {
                option value="" { "All tasks" }
                @for task in slots.values().take(ROWS_MAX) {
                    option value=(task.name()) selected[query.text("task") == task.name()] {
                        (label(task))
                    }
                }
            }
            label { input type="checkbox" name="stderr" checked[query.has("stderr")]; " stderr" }
            button { "Search all" }
            button name="download" value="yes" { "Download" }
        }
    }
}

pub(crate) fn log_line(line: &LogLine) -> Markup {
    html! {
        @let is_error = line.source == LogSource::Stderr;
        p data-time=(line.timestamp) data-task=(line.task_name) data-stderr[is_error] {
            @if !line.timestamp.is_empty() {
                time datetime=(line.timestamp) data-style="seconds" {}
            }
            span.source { (line.task_name) "@" (line.node_name) " " }
            span.line { (logs::text_of(line)) }
        }
    }
}
