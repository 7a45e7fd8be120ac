//! The backups of each volume, and their restore. The managers ask before they replace data.

use super::forms::Button;
use super::widgets::{self, ROWS_MAX};
use crate::actions::Action;
use crate::session::Session;
use common::formats::units::display_bytes;
use common::status::backup::BackupView;
use common::status::volume::VolumeView;
use common::time::calendar::rfc3339;
use maud::{Markup, html};
use std::collections::BTreeMap;

const HEADS: [&str; 3] = ["Volume", "Saved", ""];

/// Renders a row for each saved volume, also for a removed one. The oldest backup is given first.
pub(super) fn section(session: &Session, volumes: &[VolumeView], all: &[BackupView]) -> Markup {
    let mut by_volume: BTreeMap<&str, Vec<&BackupView>> = BTreeMap::new();
    for snapshot in all.iter().rev() {
        for volume in &snapshot.volumes {
            by_volume.entry(volume.as_str()).or_default().push(snapshot);
        }
    }

    let rows = html! {
        @for (position, (name, snapshots)) in by_volume.iter().take(ROWS_MAX).enumerate() {
            @let volume = volumes.iter().find(|it| it.name == *name);
            @let restore = volume.and_then(|it| restore_button(it, snapshots));
            tr.loose {
                td.name { (name) }
                td { (list(position, snapshots)) }
                td { div.actions { @if let Some(it) = restore { (it.render(session)) } } }
            }
        }
    };
    html! {
        section #volume-backups {
            @if !by_volume.is_empty() {
                h2 { "Backups by volume" }
                (widgets::table(&HEADS, &rows))
                (widgets::more(by_volume.len(), ROWS_MAX))
            }
        }
    }
}

/// Renders a folded list. Its ID keeps it open during live updates.
fn list(position: usize, snapshots: &[&BackupView]) -> Markup {
    html! {
        details id={ "backups-" (position) } {
            summary { (widgets::counted(snapshots.len(), "backup")) }
            @for it in snapshots.iter().take(ROWS_MAX) {
                p { (widgets::time(it.time, "date")) " " span.muted { (display_bytes(it.size_bytes)) } }
            }
            (widgets::more(snapshots.len(), ROWS_MAX))
        }
    }
}

fn restore_button(volume: &VolumeView, snapshots: &[&BackupView]) -> Option<Button> {
    if volume.restore_nodes.is_empty() {
        return None;
    }

    let choices = html! {
        select name="snapshot" aria-label="Backup" {
            @for it in snapshots.iter().take(ROWS_MAX) {
                option value=(it.id) data-time=(rfc3339(it.time)) data-style="date" {
                    (rfc3339(it.time))
                }
            }
        }
        select name="node" aria-label="Node" {
            @for it in &volume.restore_nodes { option value=(it) { "on " (it) } }
        }
    };
    Some(Button::new(Action::Restore, &volume.name, "Restore").inputs(choices))
}
