//! The section with the volumes that have a home.

use super::widgets::{self, ROWS_MAX, Tone, badge};
use client::volume_summary as summary;
use maud::{Markup, html};
use proto::v1::volume_copy::State as CopyState;
use proto::v1::{VolumeCopy, VolumeView};

pub(super) fn section(volumes: &[VolumeView]) -> Markup {
    let has_home = |it: &&VolumeView| it.holders.iter().any(|holder| holder.is_home);
    let volumes: Vec<&VolumeView> = volumes.iter().filter(has_home).collect();

    html! {
        section #data {
            @if !volumes.is_empty() {
                h2 { "Data" }
                table { @for it in volumes.iter().take(ROWS_MAX) { (row(it)) } }
                (widgets::more(volumes.len(), ROWS_MAX))
            }
        }
    }
}

fn row(volume: &VolumeView) -> Markup {
    let last_backup = summary::last_backup(volume).to_lowercase();

    html! {
        tr {
            td.name { (volume.name) }
            td { "on " (summary::home(volume)) }
            td.text {
                @if volume.copies.is_empty() { span.muted { "no standby" } }
                @else {
                    (badge(tone(&volume.copies), "copy")) " " (summary::standbys(volume))
                }
            }
            td.wide.muted {
                @if last_backup.is_empty() { "no backup" } @else { "backup " (last_backup) }
            }
            td.wide.end.muted { (summary::size(volume).unwrap_or_default()) }
        }
    }
}

fn tone(copies: &[VolumeCopy]) -> Tone {
    let is_working = |it: &VolumeCopy| {
        it.state() == CopyState::Standby && it.point.is_some() && it.activity.is_empty()
    };
    let mut usable = copies.iter().filter(|it| !it.node_down && !it.is_failing);

    if usable.clone().any(is_working) {
        Tone::Good
    } else if usable.any(|it| it.state() != CopyState::Outdated) {
        Tone::Busy
    } else {
        Tone::Bad
    }
}
