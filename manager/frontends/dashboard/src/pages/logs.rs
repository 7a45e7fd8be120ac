//! The live log on the page of a service or a stack, and the page that searches it.

use super::widgets::{ROWS_MAX, counted, link};
use super::{Page, Sections};
use crate::fields::Fields;
use crate::logs::{self, Filter, LogSubject, SEARCHED_LINES_PER_TASK};
use crate::view::View;
use client::{LogLine, LogSource};
use common::status::TaskView;
use common::task::Slot;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// The lines are not part of the sections, so that an update does not replace them.
pub(super) fn live(subject: &LogSubject, tasks: &[TaskView]) -> [Markup; 2] {
    [
        html! { section #log-filter { h2 { "Log" } (filter(subject, tasks, &Fields::default())) } },
        html! { section #logs { div.log.tall data-filtered tabindex="0" role="log" aria-label="Log" aria-live="off" {} } },
    ]
}

pub(super) async fn sections(page: &mut Page<'_>, subject: &LogSubject) -> Sections {
    let client = &page.session.client;
    let services = subject.services(client).await?;
    let tasks = client.tasks(&services).await?.value;
    let found = logs::search(client, &services, &Filter::of(page.query)).await?;

    let owner = match subject {
        LogSubject::Service(name) => link("services", name),
        LogSubject::Stack(name) => link("stacks", name),
    };

    Ok(vec![
        html! {
            section #head {
                h1 { "Log of " (owner) }
                p.facts {
                    span {
                        (counted(found.count, "line")) " among the last " (SEARCHED_LINES_PER_TASK) " of each task"
                        @if found.count > found.lines.len() {
                            "; these are the newest " (found.lines.len())
                        }
                    }
                    @if !found.is_complete {
                        span.bad { "The search ended early, so lines may be missing." }
                    }
                }
            }
        },
        html! { section #log-filter { (filter(subject, &tasks, page.query)) } },
        html! {
            section #logs {
                div.log.full tabindex="0" role="log" aria-label="Log" {
                    @for line in &found.lines { (log_line(line)) }
                }
            }
        },
    ])
}

fn filter(subject: &LogSubject, tasks: &[TaskView], query: &Fields) -> Markup {
    let label = |task: &TaskView| match task.slot {
        Slot::Replica(_) => task.name(),
        Slot::Node(_) => format!("{} on {}", task.service_name, task.node_name),
    };
    let slots: BTreeMap<_, _> = tasks
        .iter()
        .map(|it| ((&it.service_name, it.slot), it))
        .collect();
    let search = View::Logs(subject.clone()).path();

    html! {
        form.actions.filter action={ "." (search) } {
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
