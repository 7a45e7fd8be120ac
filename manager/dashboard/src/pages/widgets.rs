//! Parts that several pages have.

use crate::sessions::{Role, Session};
use client::views::ServiceView;
use common::Stamp;
use common::formats::units::display_age;
use common::service::Service;
use common::status::{Progress, ServiceStatus, TaskView};
use common::task::{DesiredState, Slot, TaskState};
use maud::{Markup, html};
use proto::v1;

/// Keeps the pages of large clusters small.
pub(super) const ROWS_MAX: usize = 100;
const FAILED_TASKS_MAX: usize = 5;

/// The colour of a badge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Good,
    Busy,
    Bad,
    Idle,
}

impl Tone {
    /// Returns its class in `style.css`.
    pub(super) fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Busy => "busy",
            Tone::Bad => "bad",
            Tone::Idle => "idle",
        }
    }
}

pub(super) fn token(session: &Session) -> Markup {
    let token = String::from_utf8_lossy(session.form_token.reveal());
    html! { input type="hidden" name="token" value=(token); }
}

/// Renders the form of an action, except for read-only visitors.
pub(super) fn form(session: &Session, action: &str, content: &Markup) -> Markup {
    html! {
        @if session.role == Role::Admin {
            form method="post" class=(action) {
                (token(session)) input type="hidden" name="action" value=(action); (content)
            }
        }
    }
}

pub(super) fn rollback(session: &Session, version: u32) -> Markup {
    let button = html! { button name="value" value=(version) { "Back to this one" } };
    form(session, "rollback", &button)
}

pub(super) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

pub(super) fn ago(then: Stamp, now: Stamp) -> String {
    match then.age(now) {
        // Otherwise the page would change every second.
        age if age.as_secs() < 60 => "just now".to_owned(),
        age => display_age(age).to_lowercase() + " ago",
    }
}

pub(super) fn size(bytes: u64) -> String {
    match bytes as f64 / f64::from(1 << 20) {
        mib @ ..10.0 => format!("{mib:.1} MiB"),
        mib @ ..1000.0 => format!("{mib:.0} MiB"),
        mib => format!("{:.1} GiB", mib / 1024.0),
    }
}

pub(super) fn more(count: usize, shown: usize) -> Markup {
    html! { @if count > shown { p.muted { "and " (count - shown) " more" } } }
}

pub(super) fn problems<'a>(problems: impl Iterator<Item = &'a v1::Problem>) -> Markup {
    html! {
        section #problems {
            @for it in problems.take(ROWS_MAX) {
                @let folder = if it.is_of_service { "services" } else { "nodes" };
                div.problem {
                    @if it.subject.is_empty() || it.is_of_volume { p { (it.text) } }
                    @else { p { a href={ (folder) "/" (it.subject) } { (it.text) } } }
                    code { (it.command) }
                }
            }
        }
    }
}

pub(super) fn replicas(service: &Service, status: &ServiceStatus) -> Markup {
    let tone = match status.progress {
        Progress::Converged if status.desired == 0 => Tone::Idle,
        Progress::Converged => Tone::Good,
        Progress::Progressing { .. } => Tone::Busy,
        Progress::Failed { .. } => Tone::Bad,
    };
    let count = if service.spec.mode.is_job() {
        status.completed
    } else {
        status.running
    };

    html! {
        @match &service.spec.schedule {
            Some(schedule) if status.desired == 0 => {
                (badge(Tone::Idle, &schedule.cron.to_string()))
            }
            _ => (badge(tone, &format!("{count}/{}", status.desired))),
        }
        @if let Some(limits) = service.describe_autoscaling() { " " span.muted { (limits) } }
    }
}

pub(super) fn services(all: &[ServiceView]) -> Markup {
    html! {
        section #services {
            h2 { "Services" }
            @if all.is_empty() {
                p.muted { "None yet. Start one with " code { "skep stack deploy" } }
            }
            table {
                @for ServiceView { service, status } in all.iter().take(ROWS_MAX) {
                    @let spec = &service.spec;
                    tr {
                        td.name { a href={ "services/" (spec.name) } { (spec.name) } }
                        td { (replicas(service, status)) }
                        td.wide.muted { (spec.task.container.image.name()) }
                        td.wide.muted {
                            @for (port, _) in service.ingress_ports() { ":" (port) " " }
                        }
                        td.end {
                            @if let Some(it) = &spec.stack {
                                a.muted href={ "stacks/" (it) } { (it) }
                            }
                        }
                    }
                }
            }
            (more(all.len(), ROWS_MAX))
        }
    }
}

pub(super) fn is_current(task: &TaskView) -> bool {
    task.desired <= DesiredState::Running && !task.state.is_terminal()
}

pub(super) fn tone(task: &TaskView) -> Tone {
    match task.state {
        _ if task.node_is_down && is_current(task) => Tone::Bad,
        TaskState::Running if is_current(task) => Tone::Good,
        TaskState::Failed | TaskState::Rejected => Tone::Bad,
        _ if is_current(task) => Tone::Busy,
        _ => Tone::Idle,
    }
}

/// Returns the name of a task without the long ID of a node.
pub(super) fn task_name(task: &TaskView) -> String {
    match task.slot {
        Slot::Replica(_) => task.name(),
        Slot::Node(_) => task.service_name.clone(),
    }
}

/// Lists the current tasks, and then the latest failures.
pub(super) fn tasks(all: &[TaskView], now: Stamp) -> Markup {
    let mut failed: Vec<_> = all
        .iter()
        .filter(|it| !is_current(it) && tone(it) == Tone::Bad)
        .collect();
    failed.sort_by_key(|it| std::cmp::Reverse(it.since));
    let current = all.iter().filter(|it| is_current(it));
    let shown: Vec<_> = current
        .chain(failed.into_iter().take(FAILED_TASKS_MAX))
        .collect();

    html! {
        section #tasks {
            h2 { "Tasks" }
            @if shown.is_empty() { p.muted { "None is running." } }
            table {
                @for task in shown.iter().take(ROWS_MAX) {
                    tr {
                        td.name {
                            a href={ "services/" (task.service_name) } { (task_name(task)) }
                        }
                        td {
                            (badge(tone(task), &task.state.as_str().to_lowercase()))
                            @if !task.remark.is_empty() { " " span.muted { (task.remark) } }
                        }
                        td { a href={ "nodes/" (task.node_name) } { (task.node_name) } }
                        td.wide.end.muted { (ago(task.since, now)) }
                    }
                }
            }
            (more(shown.len(), ROWS_MAX))
        }
    }
}
