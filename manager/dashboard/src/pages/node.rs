//! The view of a node.

use super::Charts;
use super::widgets::{self, badge, size};
use crate::api::Reply;
use crate::sessions::Session;
use common::Name;
use maud::{Markup, html};
use proto::v1::read_load_history_request::Of;
use proto::v1::{self, Availability, node_status::State, node_view::ManagerStatus};

pub(super) async fn sections(
    session: &Session,
    name: &Name,
    charts: &mut Charts,
) -> Reply<Vec<Markup>> {
    let api = &session.api;
    let tasks = api.tasks(v1::ListTasksRequest {
        nodes: vec![name.to_string()],
        ..Default::default()
    });
    let ((mut nodes, now), status, tasks) =
        tokio::try_join!(api.nodes(Some(name.as_str())), api.problems(), tasks)?;
    let view = nodes.pop().unwrap_or_default();
    let node = view.node.clone().unwrap_or_default();
    let is_active = node.spec.unwrap_or_default().availability() == Availability::Active;
    let description = node.description.unwrap_or_default();
    let (action, label) = if is_active {
        ("drain", "Drain")
    } else {
        ("activate", "Activate")
    };
    let question = is_active.then(|| format!("Move all tasks away from {name}?"));
    let button = html! { button data-confirm=[question] { (label) } };
    let head = html! {
        section #head {
            h1 { (name) " " (badges(&view)) }
            p.facts { span { (node.address) } span { "skep " (description.program_version) } }
            div.actions { (widgets::form(session, action, &button)) }
        }
    };
    let problems = status
        .problems
        .iter()
        .filter(|it| !it.is_of_service && it.subject == name.as_str());
    let meters =
        html! { section #meters { @if view.load.is_some() { div.card { (meters(&view)) } } } };
    let charts = charts.section(api, Of::Node(name.to_string())).await;
    Ok(vec![
        head,
        widgets::problems(problems),
        charts,
        meters,
        widgets::tasks(&tasks, now),
    ])
}

pub(super) fn badges(view: &v1::NodeView) -> Markup {
    let node = view.node.as_ref();
    let state = node
        .and_then(|it| it.status.as_ref())
        .map(v1::NodeStatus::state);
    let availability = node
        .and_then(|it| it.spec.as_ref())
        .map(v1::NodeSpec::availability);
    let (tone, text) = match (state, availability) {
        (Some(State::Down), _) => ("bad", "down"),
        (_, Some(Availability::Drain)) => ("busy", "drain"),
        (_, Some(Availability::Pause)) => ("busy", "pause"),
        (Some(State::Ready), _) => ("good", "ready"),
        (_, _) => ("busy", "joining"),
    };
    let role = match view.manager_status() {
        ManagerStatus::None => "worker",
        ManagerStatus::Leader => "leader",
        ManagerStatus::Reachable | ManagerStatus::Unreachable | ManagerStatus::Joining => "manager",
    };
    html! { span.role.muted { (role) } " " (badge(tone, text)) }
}

pub(super) fn meters(view: &v1::NodeView) -> Markup {
    let Some(load) = view.load else {
        return html! {};
    };
    let percent = |part: u64, whole: u64| part.saturating_mul(100) / whole.max(1);
    let temperature = load
        .temperature_celsius
        .map_or(String::new(), |it| format!(", {it} °C"));
    let disk_used = load.disk_bytes.saturating_sub(load.disk_free_bytes);
    let rows = [
        (
            "CPU",
            load.cpu_percent.into(),
            format!("{}%{temperature}", load.cpu_percent),
        ),
        (
            "Memory",
            percent(load.memory_bytes, load.memory_total_bytes),
            size(load.memory_bytes),
        ),
        (
            "Disk",
            percent(disk_used, load.disk_bytes),
            size(load.disk_free_bytes) + " free",
        ),
    ];
    html! {
        div.meters {
            @for (name, percent, text) in rows {
                span.muted { (name) }
                progress.high[percent >= 90] max="100" value=(percent) aria-label=(name) {}
                span.end { (text) }
            }
        }
    }
}
