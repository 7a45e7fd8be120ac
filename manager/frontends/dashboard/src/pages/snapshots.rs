//! The snapshots on the nodes. The managers ask before they restore or remove one.

use super::forms::Button;
use super::widgets::{self, ROWS_MAX};
use crate::actions::Action;
use crate::session::Session;
use client::volume_summary as summary;
use common::formats::units::display_bytes;
use common::status::volume::{SnapshotView, VolumeView};
use maud::{Markup, html};

const HEADS: [&str; 6] = ["Snapshot of", "Node", "As of", "~Status", "Size>", ""];

pub(super) fn section(session: &Session, volumes: &[VolumeView]) -> Markup {
    // The table of volumes shows the standbys.
    let mut snapshots = summary::snapshots(volumes);
    snapshots.retain(|it| it.kind != SnapshotView::OF_STANDBY);
    snapshots.reverse();

    let rows = html! { @for it in snapshots.iter().take(ROWS_MAX) { (row(session, it)) } };
    html! {
        section #snapshots {
            @if !snapshots.is_empty() {
                h2 { "Snapshots" }
                (widgets::table(&HEADS, &rows))
                (widgets::more(snapshots.len(), ROWS_MAX))
            }
        }
    }
}

fn row(session: &Session, snapshot: &SnapshotView) -> Markup {
    let is_down = !snapshot.presence.is_up();
    let restorable = snapshot.volumes.first().filter(|_| snapshot.can_restore);
    let restore = restorable
        .map(|volume| Button::new(Action::RestoreSnapshot, volume, "Restore").value(snapshot.id));
    let remove = Button::new(Action::RemoveSnapshot, snapshot.id, "Remove");

    html! {
        tr.loose {
            td {
                @for volume in &snapshot.volumes { p.name { (volume) } }
                p.muted.text { (snapshot.kind) }
            }
            td.bad[is_down] { (snapshot.node_name) @if is_down { " (down)" } }
            td {
                @if let Some(it) = snapshot.time { (widgets::time(it, "date")) } @else { "unknown" }
            }
            td.wide.muted { (snapshot.status) }
            td.end.muted { @if let Some(it) = snapshot.size_bytes { (display_bytes(it)) } }
            td {
                div.actions {
                    @if let Some(button) = restore { (button.render(session)) }
                    @if snapshot.can_remove { (remove.render(session)) }
                }
            }
        }
    }
}
