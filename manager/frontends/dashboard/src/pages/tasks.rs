//! The table of tasks, and the page with a shell in one.

use super::Sections;
use super::widgets::{self, ROWS_MAX, Tone, ago, badge, counted, link};
use crate::error::PageError;
use crate::session::Session;
use common::status::TaskView;
use common::task::{DesiredState, Slot, TaskState};
use common::{Stamp, TaskId};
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
pub(super) fn section(session: &Session, all: &[TaskView], now: Stamp) -> Markup {
    let (mut current, mut failed): (Vec<_>, Vec<_>) = all.iter().partition(|it| is_current(it));
    current.sort_by_key(|it| (&it.service_name, it.slot));
    failed.retain(|it| has_failed(it));
    failed.sort_by_key(|it| std::cmp::Reverse(it.since));
    failed.truncate(FAILED_TASKS_MAX);

    let table = |tasks: &[&TaskView]| {
        let rows = html! { @for task in tasks.iter().take(ROWS_MAX) { (row(session, task, now)) } };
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

fn row(session: &Session, task: &TaskView, now: Stamp) -> Markup {
    let is_unreachable = task.node_is_down && is_current(task);
    let state = if is_unreachable {
        "node down".to_owned()
    } else {
        task.state.as_str().to_lowercase()
    };
    let has_shell = session.is_admin() && task.state == TaskState::Running && !task.node_is_down;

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
                    @if has_shell { a.button href={ "shell/" (task.id) } { "Shell" } }
                }
            }
        }
        (widgets::remark(&HEADS, &task.remark))
    }
}

pub(super) async fn shell(session: &Session, id: TaskId) -> Sections {
    session.require_admin()?;
    let tasks = session.client.tasks(&[]).await?.value;
    let task = tasks
        .iter()
        .find(|it| it.id == id)
        .ok_or(PageError::NoSuchPage)?;

    Ok(vec![
        html! {
            section #head {
                h1 { a href={ "services/" (task.service_name) } { (name(task)) } }
                p.facts { span { "A shell on " (link("nodes", &task.node_name)) } }
            }
        },
        html! {
            section #shell data-socket={ "shell/" (id) "?token=" (session.form_token()) } {
                div.terminal {
                    div.scrolled {} div.screen {}
                    textarea aria-label="Input of the shell" autocapitalize="off" autocomplete="off" spellcheck="false" {}
                }
                // The keyboard of a phone lacks these.
                div.actions.narrow {
                    @for key in ["Escape", "Tab", "Control-c", "ArrowUp"] {
                        button data-key=(key) { (key) }
                    }
                }
                p.muted role="status" { noscript { "A shell needs JavaScript." } }
                script src="/shell.js" defer {}
            }
        },
    ])
}
