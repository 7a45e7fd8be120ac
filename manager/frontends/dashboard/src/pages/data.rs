//! Where the data is: each volume's primary, its standbys, its snapshots and its backups.

use super::forms::Button;
use super::widgets::{self, ROWS_MAX, Tone, badge, counted, prose};
use super::{Page, Sections, backups, snapshots};
use crate::actions::Action;
use crate::session::Session;
use client::volume_summary as summary;
use common::formats::text::joined;
use common::formats::units::display_bytes;
use common::status::backup::BackupStatus;
use common::status::volume::{CopyHealth, CopyView, VolumeAction, VolumeView};
use maud::{Markup, html};
use std::collections::BTreeMap;

const HEADS: [&str; 6] = ["Volume", "Primary", "Standby", "~Backup", "Size>", ""];

pub(super) async fn sections(page: &mut Page<'_>) -> Sections {
    let session = page.session;
    let client = &session.client;
    let volumes = client.volumes(&[]).await?;
    let sizes = page.cache.volume_sizes.get(client).await;

    let backups = client.backup_status_if_set_up().await?;
    let table = table(session, &volumes, &sizes);
    let saved = backups.as_ref().map_or(&[][..], |it| &it.snapshots);

    Ok(vec![
        html! {
            section #head {
                h1 { "Data" }
                p.facts {
                    span {
                        "Tasks run where their data is. A standby is a copy that can take over."
                    }
                }
            }
        },
        html! {
            section #data { (table.unwrap_or_else(|| widgets::empty("No service has a volume."))) }
        },
        snapshots::section(session, &volumes),
        self::backups(session, backups.as_ref()),
        backups::section(session, &volumes, saved),
    ])
}

/// This is the section on other pages.
pub(super) fn of_services(session: &Session, volumes: &[VolumeView]) -> Markup {
    html! {
        section #data {
            @if let Some(table) = table(session, volumes, &BTreeMap::new()) {
                h2 { a href="data" { "Data" } } (table)
            }
        }
    }
}

fn table(
    session: &Session,
    volumes: &[VolumeView],
    sizes: &BTreeMap<String, u64>,
) -> Option<Markup> {
    let volumes: Vec<&VolumeView> = volumes.iter().filter(|it| it.primary().is_some()).collect();
    if volumes.is_empty() {
        return None;
    }

    let rows = html! {
        @for it in volumes.iter().take(ROWS_MAX) {
            (row(session, it, sizes.get(&it.name).copied()))
        }
    };
    Some(html! { (widgets::table(&HEADS, &rows)) (widgets::more(volumes.len(), ROWS_MAX)) })
}

fn row(session: &Session, volume: &VolumeView, measured_bytes: Option<u64>) -> Markup {
    let measured = measured_bytes.map(|it| display_bytes(it).to_string());
    let size = measured.or_else(|| summary::size(volume));
    let last_backup = summary::last_backup(volume).to_lowercase();
    let activities = volume.copies.iter().map(|it| &it.activity);
    let remarks = activities
        .chain([&volume.move_failure])
        .filter(|it| !it.is_empty());

    html! {
        tr.loose {
            td {
                p.name { (volume.name) }
                p.muted.text { (widgets::links("services", &volume.services)) }
            }
            td.bad[volume.is_primary_down()] { (summary::primary(volume)) }
            td {
                @if volume.copies.is_empty() { span.muted { "no standby" } }
                @else {
                    span class={ "dot " (tone(&volume.copies).class()) } {} (summary::standbys(volume))
                    @if volume.is_failover_automatic { p.muted.text { "takes over automatically" } }
                }
            }
            td.wide.muted { @if last_backup.is_empty() { "no backup" } @else { (last_backup) } }
            td.end.muted.size { (size.unwrap_or_default()) }
            td {
                div.actions {
                    @if volume.can_add_standby {
                        (Button::new(Action::AddStandby, &volume.name, "Add a standby").render(session))
                    }
                    @if let Some(it) = button(volume) { (it.render(session)) }
                }
            }
        }
        @for remark in remarks { (widgets::remark(&HEADS, remark)) }
    }
}

fn button(volume: &VolumeView) -> Option<Button> {
    let name = &volume.name;

    Some(match volume.action.as_ref()? {
        VolumeAction::CancelMove => Button::new(Action::CancelMove, name, "Cancel the move"),
        VolumeAction::FailOver => Button::new(Action::FailOver, name, "Use the standby"),
        VolumeAction::Move { nodes } => move_button(name, nodes),
    })
}

fn move_button(name: &str, nodes: &[String]) -> Button {
    let choice = html! {
        select name="value" aria-label="New primary" {
            @for it in nodes { option value=(it) { "to " (it) } }
        }
    };

    let question =
        format!("Move {name}? Its tasks stop for a moment, and start at the new primary.");
    Button::new(Action::MoveVolume, name, "Move")
        .inputs(choice)
        .question(question)
}

fn tone(copies: &[CopyView]) -> Tone {
    match copies.iter().map(|it| it.health).min() {
        Some(CopyHealth::Ready) => Tone::Good,
        Some(CopyHealth::InProgress) => Tone::Busy,
        Some(CopyHealth::Failing) | None => Tone::Bad,
    }
}

fn backups(session: &Session, status: Option<&BackupStatus>) -> Markup {
    let Some(status) = status else {
        let hint =
            widgets::empty("There are none. `skep backup setup --help` shows where they can go.");
        return html! { section #backups { h2 { "Backups" } (hint) } };
    };

    html! {
        section #backups {
            div.heading {
                h2 { "Backups" }
                @if status.activity.is_none() {
                    (Button::new(Action::BackUp, "", "Back up now").render(session))
                }
            }
            dl.card {
                dt { "Repository" }
                dd { (status.location) ", " (counted(status.snapshots.len(), "snapshot")) }
                dt { "Next" }
                dd {
                    @if let Some(it) = &status.activity { (badge(Tone::Busy, "running")) " " (it) }
                    @else { (status.next_run.as_deref().unwrap_or("not scheduled")) }
                }
                dt { "Keeps" } dd { (status.retention) }
                @for it in &status.failures { dt.bad { "Failed" } dd { (prose(it)) } }
                @if !status.not_saved.is_empty() {
                    dt { "Not saved" } dd { (joined(&status.not_saved, ", ")) }
                }
            }
        }
    }
}
