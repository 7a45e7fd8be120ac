//! The event log: who has changed what, and what has failed.

use super::Sections;
use super::widgets::{self, Tone, badge};
use crate::session::Session;
use common::cluster::event::ClusterEvent;
use maud::{Markup, html};

const EVENTS_MAX: usize = 200;
const BAD_ACTIONS: [&str; 4] = ["down", "fail", "fire", "miss"];

pub(super) async fn sections(session: &Session) -> Sections {
    let events = session.client.events().await?.events;

    Ok(vec![
        html! { section #head { h1 { "Events" } } },
        html! { section #events { (table(&events)) } },
    ])
}

/// The events are given with the oldest first.
pub(super) fn table(events: &[ClusterEvent]) -> Markup {
    let rows = html! {
        @for it in events.iter().rev().take(EVENTS_MAX) {
            @let is_bad = BAD_ACTIONS.contains(&it.action.as_str());
            @let tone = if is_bad { Tone::Bad } else { Tone::Idle };
            tr.loose {
                td.muted { (widgets::time(it.stamp.wall, "date")) }
                td { (badge(tone, &it.action)) }
                td.text { span.muted { (it.kind) } " " b { (it.name) } " " (it.detail) }
                td.wide.end.muted { (it.author) }
            }
        }
    };
    widgets::table(&["Time", "Event", "Of", "~User>"], &rows)
}
