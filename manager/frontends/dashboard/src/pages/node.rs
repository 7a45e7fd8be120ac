//! The page of a node.

use super::forms::Button;
use super::widgets::{Tone, badge, counted, meter, size_of};
use super::{Page, Sections, chart, data, problems, tasks};
use crate::actions::Action;
use crate::error::PageError;
use crate::session::Session;
use client::LoadOf;
use client::views::NodeView;
use common::Name;
use common::node::Availability;
use common::status::TaskView;
use common::status::node::{Liveness, ManagerStatus};
use common::status::problem::{Subject, entries};
use common::task::Slot;
use maud::{Markup, html};

pub(super) async fn sections(page: &mut Page<'_>, name: &Name) -> Sections {
    let session = page.session;
    let client = &session.client;
    let names = [name.to_string()];
    let (nodes, status, tasks, mut volumes) = tokio::try_join!(
        client.nodes(&names),
        client.problems(),
        client.tasks_on_nodes(&names),
        client.volumes(&[])
    )?;
    let node = nodes.value.first().ok_or(PageError::NoSuchPage)?;
    volumes.retain(|it| it.primary().is_some_and(|primary| primary.node == node.id));

    // The effects have the remedies, such as the failover of the node's data.
    let this_node = Subject::Node(name.clone());
    let own = status.problems.iter().filter(|problem| {
        let cause = problem.caused_by.as_ref();
        problem.subject == this_node || cause.is_some_and(|it| it.subject == this_node)
    });
    let cards = entries(own);

    let subject = chart::Subject {
        of: LoadOf::Node(name.as_str()),
        limits: node.description.resources,
        deployments: Vec::new(),
        now: nodes.now,
    };
    Ok(vec![
        head(node),
        problems::section(page, &cards).await?,
        chart::section(page, &subject).await,
        tasks::section(&tasks.value, nodes.now),
        data::of_services(session, &volumes),
        maintenance(session, node, &tasks.value),
    ])
}

fn head(node: &NodeView) -> Markup {
    let description = &node.description;

    html! {
        section #head {
            h1 { (node.name) " " (badges(node)) }
            p.facts {
                span { (node.address.rsplit_once(':').map_or("", |(host, _port)| host)) }
                span { (description.platform) }
                span { "skep " (description.program_version) }
                span { "Docker " (description.engine.version) }
                @if let Some(load) = node.load {
                    span {
                        "disk " b {
                            @let used = load.disk_bytes.saturating_sub(load.disk_free_bytes);
                            (size_of(used, load.disk_bytes))
                        }
                    }
                    @if let Some(it) = load.temperature_celsius { span { (it) " °C" } }
                }
                @for (name, value) in &node.spec.labels {
                    (badge(Tone::Idle, &format!("{name}={value}")))
                }
            }
        }
    }
}

/// Says what a drain would do, and offers it.
fn maintenance(session: &Session, node: &NodeView, all: &[TaskView]) -> Markup {
    let name = &node.name;
    let current = all.iter().filter(|it| tasks::is_current(it));
    let (tied, free): (Vec<_>, Vec<_>) = current.partition(|it| !it.primary.is_empty());
    let moving = free
        .iter()
        .filter(|it| matches!(it.slot, Slot::Replica(_)))
        .count();

    let question = format!("Move all tasks away from {name}?");
    let drain = Button::new(Action::Drain, name, "Drain").question(question.clone());
    let empty =
        Button::new(Action::MoveDataAndDrain, name, "Move the data, then drain").question(question);

    html! {
        section #maintenance {
            h2 { "Maintenance" }
            div.card.stacked {
                @if node.spec.availability == Availability::Active {
                    p { "A drain moves " (counted(moving, "task")) " to other nodes." }
                    @for task in &tied {
                        p {
                            b { (tasks::name(task)) } " would stop: it is tied to " (task.primary) "."
                        }
                    }
                    div.actions {
                        @if !tied.is_empty() { (empty.render(session)) }
                        (drain.render(session))
                    }
                } @else {
                    p { (name) " gets no new tasks." }
                    div.actions {
                        (Button::new(Action::Activate, name, "Activate").render(session))
                    }
                }
            }
        }
    }
}

pub(super) fn badges(node: &NodeView) -> Markup {
    let state = match (node.state, node.spec.availability) {
        (Liveness::Down, _) => badge(Tone::Bad, "down"),
        (_, Availability::Active) if node.overload.is_some() => badge(Tone::Busy, "overloaded"),
        (_, Availability::Drain) => badge(Tone::Busy, "drain"),
        (_, Availability::Pause) => badge(Tone::Busy, "pause"),
        (Liveness::Ready, Availability::Active) => badge(Tone::Good, "ready"),
        (Liveness::Joining, Availability::Active) => badge(Tone::Busy, "joining"),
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

    let cpu = match load.temperature_celsius {
        Some(celsius) => format!("{} %, {celsius} °C", load.cpu_percent),
        None => format!("{} %", load.cpu_percent),
    };
    let bytes = |name, used, total| meter(name, used, total, &size_of(used, total));

    html! {
        div.meters {
            (meter("CPU", load.cpu_percent.into(), 100, &cpu))
            (bytes("Memory", load.memory_bytes, load.memory_total_bytes))
            (bytes("Disk", load.disk_bytes.saturating_sub(load.disk_free_bytes), load.disk_bytes))
        }
    }
}
