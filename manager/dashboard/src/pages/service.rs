//! The view of a service.

use super::chart::Charts;
use super::widgets::{self, Tone, ago, badge, form};
use super::{data, domains};
use crate::error::PageError;
use crate::sessions::Session;
use client::views::ServiceView;
use client::{Client, LoadOf, LogLine, LogOptions};
use common::formats::units::display_duration;
use common::service::schedule::RunState;
use common::service::{Mode, Service, ServiceSpec};
use common::{Name, Stamp};
use maud::{Markup, html};
use std::time::Duration;

const LOG_LINES_PER_TASK: u32 = 30;
const LOG_LINES_MAX: usize = 300;
const LOG_LINE_BYTES_MAX: usize = 2_000;
const LOG_LIMIT: Duration = Duration::from_secs(2);

pub(super) async fn sections(
    session: &Session,
    name: &Name,
    charts: &mut Charts,
) -> Result<Vec<Markup>, PageError> {
    let client = &session.client;
    let names = [name.to_string()];
    let (found, problems, tasks, mut volumes) = tokio::try_join!(
        Box::pin(client.service(name.as_str())),
        client.problems(),
        client.tasks(&names),
        client.volumes(&[])
    )?;
    volumes.retain(|it| it.services.contains(&names[0]));
    let ServiceView { service, status } = found.value;
    let now = found.now;

    let head = html! {
        section #head {
            h1 { (name) " " (widgets::replicas(&service, &status)) }
            p.facts {
                span { (service.spec.task.container.image.name()) }
                @for (port, _) in service.ingress_ports() { span { "port " (port) } }
                @if let Some(it) = &service.spec.stack {
                    a href={ "stacks/" (it) } { "stack " (it) }
                }
            }
        }
    };
    let problems = problems
        .problems
        .iter()
        .filter(|it| it.is_of_service && it.subject == name.as_str());
    let logs = html! {
        section #logs {
            h2 { "Logs" }
            noscript { a href={ "logs/" (name) } { "Show the last lines, and the load" } }
            div.log {}
        }
    };

    Ok(vec![
        head,
        actions(session, &service),
        widgets::problems(problems),
        Box::pin(domains::section(client, &service)).await,
        charts.section(client, LoadOf::Service(name.as_str())).await,
        widgets::tasks(&tasks.value, now),
        data::section(&volumes),
        runs(&service, now),
        logs,
        versions(session, &service, now),
    ])
}

fn actions(session: &Session, service: &Service) -> Markup {
    let question = format!("Restart all tasks of {}?", service.spec.name);
    html! {
        section #actions .actions {
            @if let Mode::Replicated { replicas } = service.spec.mode {
                (form(session, "scale", &html! {
                    input type="number" name="value" min="0" value=(replicas) required
                        aria-label="Replicas";
                    button { "Scale" }
                }))
            }
            @if service.autoscaling.is_paused {
                (form(session, "autoscale", &html! { button { "Resume autoscaling" } }))
            }
            @if service.spec.schedule.is_some() {
                (form(session, "run", &html! { button { "Run now" } }))
            }
            @else {
                (form(session, "restart", &html! { button data-confirm=(question) { "Restart" } }))
            }
        }
    }
}

fn runs(service: &Service, now: Stamp) -> Markup {
    html! {
        section #runs {
            @if let Some(schedule) = &service.spec.schedule {
                @let next_run = service.schedule.next_run;
                @let next = next_run.map(|it| schedule.zone.display(it, now.wall));
                h2 {
                    "Runs " span.muted {
                        "next: " (next.as_deref().unwrap_or("paused")) ", " (schedule.zone.name)
                    }
                }
                table {
                    @for run in service.schedule.runs.iter().rev() {
                        @let tone = match run.state {
                            RunState::Succeeded => Tone::Good,
                            RunState::Queued | RunState::Running => Tone::Busy,
                            RunState::Failed | RunState::Missed => Tone::Bad,
                            RunState::Stopped | RunState::Skipped => Tone::Idle,
                        };
                        tr {
                            td.name { (schedule.zone.display(run.due, now.wall)) }
                            td { (badge(tone, run.state.as_str())) " " span.muted { (run.detail) } }
                            td.end.muted {
                                @if let Some(it) = run.duration(now) {
                                    (display_duration(Duration::from_secs(it.as_secs())))
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// A row of the table of versions.
struct Version<'a> {
    number: u32,
    since: Stamp,
    spec: &'a ServiceSpec,
    author: &'a str,
    has_failed: bool,
}

fn versions(session: &Session, service: &Service, now: Stamp) -> Markup {
    let current = Version {
        number: service.number,
        since: service.renewed,
        spec: &service.spec,
        author: &service.author,
        has_failed: false,
    };
    let previous = service.history.iter().rev().map(|version| Version {
        number: version.number,
        since: version.since,
        spec: &version.spec,
        author: &version.author,
        has_failed: version.has_failed,
    });
    let all = [current].into_iter().chain(previous);

    html! {
        section #versions {
            h2 { "Versions" }
            table {
                @for Version { number, since, spec, author, has_failed } in all {
                    tr {
                        td.name { "v" (number) }
                        td.text {
                            (spec.task.container.image.name()) @if has_failed {
                                " " (badge(Tone::Bad, "failed"))
                            }
                        }
                        td.wide.muted {
                            (ago(since, now)) @if !author.is_empty() { ", by " (author) }
                        }
                        td.end {
                            @if number == service.number { (badge(Tone::Good, "current")) }
                            @else { (widgets::rollback(session, number)) }
                        }
                    }
                }
            }
        }
    }
}

pub(crate) fn log_options() -> LogOptions {
    LogOptions {
        tail: Some(LOG_LINES_PER_TASK),
        ..Default::default()
    }
}

pub(crate) fn log_line(line: &LogLine) -> Markup {
    let text = String::from_utf8_lossy(&line.text[..line.text.len().min(LOG_LINE_BYTES_MAX)]);
    let source = format!("{}@{} ", line.task_name, line.node_name);
    html! { p data-time=(line.timestamp) { span.muted { (source) } (text) } }
}

pub(super) async fn logs(client: &Client, name: &Name) -> Result<Vec<Markup>, PageError> {
    let mut stream = client.logs(&[name.to_string()], &log_options()).await?;

    // These are the newest lines so far, sorted by their timestamps.
    let mut lines: Vec<(String, Markup)> = Vec::new();
    let read = async {
        while let Ok(Some(line)) = stream.next().await {
            let position = lines.partition_point(|(time, _)| *time <= line.timestamp);
            lines.insert(position, (line.timestamp.clone(), log_line(&line)));
            lines.drain(..lines.len().saturating_sub(LOG_LINES_MAX));
        }
    };
    // A node that does not respond must not hide the lines of the others.
    drop(tokio::time::timeout(LOG_LIMIT, read).await);

    Ok(vec![
        html! { section { h1 { a href={ "services/" (name) } { (name) } } } },
        Charts::default()
            .section(client, LoadOf::Service(name.as_str()))
            .await,
        html! { section { div.log { @for (_, line) in lines { (line) } } } },
    ])
}
