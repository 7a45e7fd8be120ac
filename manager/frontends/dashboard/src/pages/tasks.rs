//! The table of tasks.

use super::widgets::{self, ROWS_MAX, Tone, ago, badge, counted, link};
use common::Stamp;
use common::status::TaskView;
use common::task::{DesiredState, Slot, TaskState};
use maud::{Markup, html};

const FAILED_TASKS_MAX: usize = 10;
const HEADS: [&str; 5] = ["Task", "State", "Node", "~Since", ""];

pub(super) fn is_current(task: &TaskView) -> bool {
    task.desired <= DesiredState::Running && !task.state.is_terminal()
}

fn has_failed(task: &TaskView) -> bool {
    matches!(task.state, TaskState::Failed | TaskState::Rejected)
}

pub(super) fn tone(task: &TaskView) -> Tone {
    match task.state {
        _ if task.node_is_down && is_current(task) => Tone::Bad,
        TaskState::Running if task.failure.is_some() => Tone::Bad,
        TaskState::Running if is_current(task) => Tone::Good,
        _ if has_failed(task) => Tone::Bad,
        _ if is_current(task) => Tone::Busy,
        _ => Tone::Idle,
    }
}

/// Returns the name of a task without the long ID of a node.
pub(super) fn name(task: &TaskView) -> String {
    match task.slot {
        Slot::Replica(_) => task.name(),
        Slot::Node(_) => task.service_name.clone(),
    }
}

/// Lists the current tasks. The latest failures are folded away below them.
pub(super) fn section(all: &[TaskView], now: Stamp) -> Markup {
    let (mut current, mut failed): (Vec<_>, Vec<_>) = all.iter().partition(|it| is_current(it));
    current.sort_by_key(|it| (&it.service_name, it.slot));
    failed.retain(|it| has_failed(it));
    failed.sort_by_key(|it| std::cmp::Reverse(it.since));
    failed.truncate(FAILED_TASKS_MAX);

    let table = |tasks: &[&TaskView]| {
        let rows = html! { @for task in tasks.iter().take(ROWS_MAX) { (row(task, now)) } };
        widgets::table(&HEADS, &rows)
    };
    html! {
        section #tasks {
            h2 { "Tasks" }
            @if current.is_empty() { (widgets::empty("None is running.")) }
            @else { (table(&current)) }
            (widgets::more(current.len(), ROWS_MAX))
            @if !failed.is_empty() {
                details #failures {
                    summary { (counted(failed.len(), "earlier failure")) } (table(&failed))
                }
            }
        }
    }
}

fn row(task: &TaskView, now: Stamp) -> Markup {
    let is_unreachable = task.node_is_down && is_current(task);
    let state = if is_unreachable {
        "node down".to_owned()
    } else {
        task.state.as_str().to_lowercase()
    };

    html! {
        tr {
            td.name { a href={ "services/" (task.service_name) } { (name(task)) } }
            td { (badge(tone(task), &state)) }
            td { (link("nodes", &task.node_name)) }
            td.wide.muted { (ago(task.since, now)) }
            td {
                div.actions {
                    a.button.wide href={ "logs/" (task.service_name) "?task=" (task.name()) } {
                        "Log"
                    }
                }
            }
        }
        (widgets::remark(&HEADS, &task.remark))
    }
}
