//! The view of a node.

use super::chart::Charts;
use super::widgets::{self, Tone, badge, size};
use crate::error::PageError;
use crate::sessions::Session;
use client::LoadOf;
use client::views::NodeView;
use common::Name;
use common::node::Availability;
use maud::{Markup, html};
use proto::v1::node_status::State;
use proto::v1::node_view::ManagerStatus;

pub(super) async fn sections(
    session: &Session,
    name: &Name,
    charts: &mut Charts,
) -> Result<Vec<Markup>, PageError> {
    let client = &session.client;
    let names = [name.to_string()];
    let (nodes, status, tasks) = tokio::try_join!(
        client.nodes(&names),
        client.problems(),
        client.tasks_on_nodes(&names)
    )?;
    let node = nodes.value.first().ok_or(PageError::NoSuchPage)?;

    let head = html! {
        section #head {
            h1 { (name) " " (badges(node)) }
            p.facts {
                span { (node.address) } span { "skep " (node.description.program_version) }
            }
            div.actions { (availability_form(session, name, node)) }
        }
    };
    let problems = status
        .problems
        .iter()
        .filter(|it| !it.is_of_service && !it.is_of_volume && it.subject == name.as_str());
    let meters =
        html! { section #meters { @if node.load.is_some() { div.card { (meters(node)) } } } };
    let charts = charts.section(client, LoadOf::Node(name.as_str())).await;

    Ok(vec![
        head,
        widgets::problems(problems),
        charts,
        meters,
        widgets::tasks(&tasks.value, nodes.now),
    ])
}

fn availability_form(session: &Session, name: &Name, node: &NodeView) -> Markup {
    if node.spec.availability != Availability::Active {
        return widgets::form(session, "activate", &html! { button { "Activate" } });
    }

    let question = format!("Move all tasks away from {name}?");
    let button = html! { button data-confirm=(question) { "Drain" } };
    widgets::form(session, "drain", &button)
}

pub(super) fn badges(node: &NodeView) -> Markup {
    let state = match (node.state, node.spec.availability) {
        (State::Down, _) => badge(Tone::Bad, "down"),
        (_, Availability::Active) if node.overload.is_some() => badge(Tone::Busy, "overloaded"),
        (_, Availability::Drain) => badge(Tone::Busy, "drain"),
        (_, Availability::Pause) => badge(Tone::Busy, "pause"),
        (State::Ready, Availability::Active) => badge(Tone::Good, "ready"),
        (State::Joining | State::Unspecified, Availability::Active) => badge(Tone::Busy, "joining"),
    };
    let role = match node.manager {
        ManagerStatus::None => "worker",
        ManagerStatus::Leader => "leader",
        ManagerStatus::Reachable | ManagerStatus::Unreachable | ManagerStatus::Joining => "manager",
    };

    html! { span.role.muted { (role) } " " (state) }
}

pub(super) fn meters(node: &NodeView) -> Markup {
    let Some(load) = node.load else {
        return html! {};
    };

    let temperature = load
        .temperature_celsius
        .map_or(String::new(), |it| format!(", {it} °C"));
    let cpu_text = format!("{}%{temperature}", load.cpu_percent);

    let percent = |part: u64, whole: u64| part.saturating_mul(100) / whole.max(1);
    let memory_percent = percent(load.memory_bytes, load.memory_total_bytes);
    let disk_used = load.disk_bytes.saturating_sub(load.disk_free_bytes);
    let disk_text = size(load.disk_free_bytes) + " free";

    html! {
        div.meters {
            (meter("CPU", load.cpu_percent.into(), &cpu_text))
            (meter("Memory", memory_percent, &size(load.memory_bytes)))
            (meter("Disk", percent(disk_used, load.disk_bytes), &disk_text))
        }
    }
}

fn meter(name: &str, percent: u64, text: &str) -> Markup {
    html! {
        span.muted { (name) }
        progress.high[percent >= 90] max="100" value=(percent) aria-label=(name) {}
        span.end { (text) }
    }
}
