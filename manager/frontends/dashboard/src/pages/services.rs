//! The table of services, with one row for each.

use super::forms::Button;
use super::widgets::{self, ROWS_MAX, Tone, badge, size};
use super::{Page, ports, schedules};
use crate::actions::Action;
use crate::session::Session;
use client::Measure;
use client::views::ServiceView;
use common::domains::TlsMode;
use common::service::Service;
use common::status::Progress;
use common::status::usage::{NodeUsage, Usage};
use common::{Name, Stamp};
use maud::{Markup, html};

const HEADS: [&str; 6] = [
    "Service",
    "Tasks",
    "~CPU>",
    "~Memory>",
    "Address or schedule",
    "~Image",
];

/// Groups the services by their stacks.
pub(super) async fn by_stack(page: &mut Page<'_>, all: &[ServiceView], now: Stamp) -> Markup {
    let session = page.session;
    let usage = usage(page, all).await;

    let mut sorted: Vec<&ServiceView> = all.iter().collect();
    sorted.sort_by_key(|it| (it.service.spec.stack.is_none(), &it.service.spec.stack));
    sorted.truncate(ROWS_MAX);
    let groups = sorted.chunk_by(|a, b| a.service.spec.stack == b.service.spec.stack);

    let rows = html! {
        @for group in groups {
            tr.group {
                td colspan=(HEADS.len()) {
                    (group_head(session, group[0].service.spec.stack.as_ref(), group))
                }
            }
            @for view in group { (row(session, view, usage, now)) }
        }
    };
    html! {
        section #services {
            h2 { "Applications" }
            @if all.is_empty() {
                (widgets::empty("None yet. Paste a Compose file under Deploy, or run `skep up`."))
            }
            @else { (widgets::table(&HEADS, &rows)) }
            (widgets::more(all.len(), ROWS_MAX))
        }
    }
}

pub(super) async fn of_stack(page: &mut Page<'_>, all: &[ServiceView], now: Stamp) -> Markup {
    let session = page.session;
    let usage = usage(page, all).await;

    let rows =
        html! { @for view in all.iter().take(ROWS_MAX) { (row(session, view, usage, now)) } };
    html! { section #services { h2 { "Services" } (widgets::table(&HEADS, &rows)) } }
}

/// A large cluster must not measure all its tasks for each open page.
async fn usage<'a>(page: &'a mut Page<'_>, services: &[ServiceView]) -> &'a [NodeUsage] {
    if services.is_empty() || services.len() > ROWS_MAX {
        return &[];
    }

    let measured = page.session.client.usage(Measure::Everything);
    page.cache.usage.get(measured).await
}

fn group_head(session: &Session, stack: Option<&Name>, services: &[&ServiceView]) -> Markup {
    let Some(stack) = stack else {
        return html! { span.muted { "without a stack" } };
    };

    html! {
        (widgets::link("stacks", stack))
        @if client::stack::is_stopped(services.iter().copied()) {
            (Button::new(Action::StartStack, stack, "Start").render(session))
        }
    }
}

fn row(session: &Session, view: &ServiceView, usage: &[NodeUsage], now: Stamp) -> Markup {
    let spec = &view.service.spec;
    let name = spec.name.as_str();
    let prefix = spec.stack.as_ref().map(|it| format!("{it}_"));
    let short_name = prefix.and_then(|it| name.strip_prefix(&it)).unwrap_or(name);

    let tasks = usage.iter().flat_map(|it| &it.tasks);
    let measured: Vec<Usage> = tasks
        .filter(|it| it.service_name == name)
        .map(|it| it.usage)
        .collect();
    let cpu_percent: f64 = measured.iter().map(|it| it.cpu_percent).sum();
    let memory_bytes: u64 = measured.iter().map(|it| it.memory_bytes).sum();

    html! {
        tr {
            td.name { a href={ "services/" (name) } { (short_name) } }
            td { (replicas(view)) }
            td.wide.end.number { @if !measured.is_empty() { (format!("{cpu_percent:.0} %")) } }
            td.wide.end.number { @if memory_bytes > 0 { (size(memory_bytes)) } }
            td.list {
                (addresses(session, &view.service))
                (schedules::summary(&view.service, now))
            }
            td.wide.text.muted { (spec.task.container.image.name()) }
        }
    }
}

pub(super) fn replicas(view: &ServiceView) -> Markup {
    let ServiceView { service, status } = view;
    let is_job = service.spec.mode.is_job();

    let word = if service.stop.is_stopped && status.running == 0 {
        Some("stopped")
    } else if service.spec.schedule.is_some() && status.desired == 0 {
        Some("scheduled")
    } else {
        view.has_completed().then_some("completed")
    };
    if let Some(word) = word {
        return badge(Tone::Idle, word);
    }

    let tone = match status.progress {
        Progress::Converged if status.desired == 0 => Tone::Idle,
        Progress::Converged => Tone::Good,
        Progress::Progressing { .. } if status.running > 0 || status.desired == 0 || is_job => {
            Tone::Busy
        }
        Progress::Progressing { .. } | Progress::Failed { .. } => Tone::Bad,
    };
    let count = if is_job {
        status.completed
    } else {
        status.running
    };

    html! {
        (badge(tone, &format!("{count} of {}", status.desired)))
        @if let Some(limits) = service.describe_autoscaling() {
            " " span.wide.muted { "scales " (limits) }
        }
    }
}

/// Links to the domains and the published ports.
pub(super) fn addresses(session: &Session, service: &Service) -> Markup {
    html! {
        @for route in &service.spec.domains {
            @let scheme = if route.tls == TlsMode::Auto { "https" } else { "http" };
            @let url = format!("{scheme}://{}{}", route.name, route.path);
            a.external href=[(!route.name.is_wildcard()).then_some(url)] {
                (route.name) (route.path)
            }
        }
        @for (number, port) in service.ingress_ports() {
            @if let Some(scheme) = ports::scheme(port.protocol, port.target) {
                a.external href={ (scheme) "://" (session.host) ":" (number) } { "port " (number) }
            } @else {
                span { "port " (number) "/" (port.protocol.as_str()) }
            }
        }
    }
}
