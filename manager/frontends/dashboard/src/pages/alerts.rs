//! The receivers of alerts, and the latest alerts.

use super::forms::Button;
use super::widgets::{self, Tone, badge};
use super::{Sections, events};
use crate::actions::Action;
use crate::session::Session;
use common::cluster::alert::ReceiverKind;
use common::cluster::event::ObjectKind;
use common::status::alert::ReceiverView;
use maud::{Markup, html};

const HEADS: [&str; 4] = ["Receiver", "~Host", "State", ""];

pub(super) async fn sections(session: &Session) -> Sections {
    let client = &session.client;
    let (receivers, mut log) = tokio::try_join!(client.receivers(), client.events())?;
    log.events.retain(|it| it.kind == ObjectKind::Alert);

    let rows = html! { @for it in &receivers { (row(session, it)) } };
    Ok(vec![
        html! {
            section #head {
                h1 { "Alerts" }
                p.facts {
                    span { "Each receiver gets a message when a problem starts, and another when it's resolved." }
                }
            }
        },
        html! {
            section #receivers {
                @if receivers.is_empty() {
                    (widgets::empty("Add a receiver to get alerts."))
                }
                @else { (widgets::table(&HEADS, &rows)) }
            }
        },
        html! { section #new-receiver { (add_button().render(session)) } },
        html! {
            section #events {
                @if !log.events.is_empty() { h2 { "Latest" } (events::table(&log.events)) }
            }
        },
    ])
}

fn row(session: &Session, receiver: &ReceiverView) -> Markup {
    let name = receiver.name.as_str();
    let kind = receiver.kind.as_str();
    let remove =
        Button::new(Action::RemoveReceiver, name, "Remove").question(format!("Remove {name}?"));

    html! {
        tr.loose {
            td.name { (name) @if name != kind { " " span.muted { (kind) } } }
            td.wide.muted { (receiver.host) }
            td {
                @if receiver.failure.is_some() { (badge(Tone::Bad, "failing")) }
                @else if receiver.pending > 0 {
                    (badge(Tone::Busy, &format!("{} undelivered", receiver.pending)))
                }
                @else { (badge(Tone::Good, "ready")) }
            }
            td {
                div.actions {
                    (Button::new(Action::TestReceiver, name, "Test").render(session)) (remove.render(session))
                }
            }
        }
        (widgets::remark(&HEADS, receiver.failure.as_deref().unwrap_or_default()))
    }
}

fn add_button() -> Button {
    let inputs = html! {
        select name="kind" aria-label="Type" {
            @for (name, _) in ReceiverKind::VALUES { option { (name) } }
        }
        input.grow name="value" placeholder="https://ntfy.sh/my-topic" aria-label="URL" required autocomplete="off";
        input name="name" placeholder="Name (optional)" aria-label="Name" autocapitalize="off" autocomplete="off";
    };
    Button::new(Action::AddReceiver, "", "Add").inputs(inputs)
}
