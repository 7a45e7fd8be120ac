//! Output of `volume ls` and `volume inspect`: Docker's format, with the nodes that have the data.

use super::display_labels;
use super::output::{Column, Inspected, List};
use super::progress::Line;
use super::style::Tone;
use crate::args::filter::{VolumeFilter, passes};
use client::docker_json::{self, VOLUME_SCOPE, volume_driver};
use client::volume_summary as summary;
use common::NodeId;
use common::status::VolumeLocation;
use common::status::volume::SnapshotView;
use common::status::volume::{CopyState, CopyView, HolderView, VolumeView};
use serde_json::{Value, json};

pub(crate) fn matches(volume: &VolumeView, filters: &[VolumeFilter]) -> bool {
    passes(filters, |filter| match filter {
        VolumeFilter::Name(name) => volume.name.contains(name),
        VolumeFilter::Driver(name) => volume_driver(volume) == name,
        VolumeFilter::Label(label) => label.matches(&volume.labels),
        VolumeFilter::Node(node) => volume
            .holders
            .iter()
            .any(|it| it.node_name == *node || it.node.to_string().starts_with(node)),
        VolumeFilter::Service(service) => volume.services.contains(service),
    })
}

pub(crate) fn list(volumes: &[VolumeView]) -> List {
    // The table is wide enough without empty columns.
    let has_backups = volumes.iter().any(|it| it.last_backup.is_some());
    let backup_heading = if has_backups { "LAST BACKUP" } else { "" };
    let has_copies = volumes.iter().any(|it| !it.copies.is_empty());
    let failover_heading = if has_copies { "FAILOVER" } else { "" };
    let has_sizes = volumes.iter().any(|it| it.size_bytes.is_some());
    let size_heading = if has_sizes { "SIZE" } else { "" };

    let columns: &[Column<'_, VolumeView>] = &[
        ("DRIVER", "Driver", &|it| volume_driver(it).into()),
        ("VOLUME NAME", "Name", &|it| it.name.as_str().into()),
        ("PRIMARY", "Primary", &|it| summary::primary(it).into()),
        ("STANDBY", "Standby", &|it| summary::standbys(it).into()),
        (failover_heading, "Failover", &|it| failover(it).into()),
        (backup_heading, "LastBackup", &|it| {
            summary::last_backup(it).into()
        }),
        (size_heading, "Size", &|it| size(it).into()),
        ("OTHER COPIES", "Copies", &|it| {
            summary::other_copies(it).into()
        }),
        ("", "Nodes", &|it| summary::nodes(it).into()),
        ("", "PrimaryReason", &|it| it.primary_reason.as_str().into()),
        ("SERVICES", "", &|it| it.services.join(", ").into()),
        ("", "Services", &|it| it.services.join(",").into()),
        ("", "Scope", &|_| VOLUME_SCOPE.into()),
        ("", "Labels", &|it| display_labels(&it.labels).into()),
    ];
    List::new(volumes, columns)
}

/// Says how a standby would take over now. It is empty if none could.
fn failover(volume: &VolumeView) -> &'static str {
    let is_usable = |it: &CopyView| it.point.is_some() && !it.node_down;

    if !volume.copies.iter().any(is_usable) {
        ""
    } else if volume.is_failover_automatic {
        "auto"
    } else {
        "manual"
    }
}

fn size(volume: &VolumeView) -> String {
    summary::size(volume).unwrap_or_else(|| "N/A".to_owned())
}

pub(crate) fn primary(volume: &VolumeView) -> Option<NodeId> {
    volume.primary().map(|it| it.node)
}

/// Returns `None` unless the volume is changing its primary.
pub(crate) fn move_line(volume: &VolumeView) -> Option<Line> {
    let is_moving = |it: &&CopyView| {
        matches!(
            it.state,
            CopyState::Moving | CopyState::FailingOver | CopyState::Restoring
        )
    };
    let copy = volume.copies.iter().find(is_moving)?;

    let preposition = if copy.state == CopyState::Restoring {
        "on"
    } else {
        "to"
    };
    let text = format!("{} {preposition} {}", volume.name, copy.node_name);
    Some(Line::new(text, copy.activity.clone()))
}

/// Says where the volume is now, and what has become of its copy on the `former` primary.
pub(crate) fn moved(volume: &VolumeView, former: Option<NodeId>) -> String {
    let name = &volume.name;
    let mut text = format!("{name} is on {} now.", summary::primary(volume));

    if former.is_some() && !volume.snapshots.is_empty() {
        text += " Its previous files are kept as a snapshot: see `skep snapshot ls`.";
    }
    text
}

pub(crate) fn restored(volume: &VolumeView) -> String {
    let primary = summary::primary(volume);
    format!("{} is restored on {primary}.", volume.name)
}

pub(crate) fn not_moved(volume: &VolumeView) -> String {
    let primary = summary::primary(volume);
    match volume.move_failure.as_str() {
        "" => format!("{} stays on {primary}: skep cannot copy it", volume.name),
        failure => format!("{} stays on {primary}: {failure}", volume.name),
    }
}

pub(super) fn locations_as_json(locations: &[VolumeLocation]) -> Value {
    let location = |location: &VolumeLocation| {
        json!({
            "Volume": location.volume,
            "Primary": location.primary,
            "Explanation": location.explanation,
        })
    };
    locations.iter().map(location).collect()
}

pub(crate) fn pending_removal(volume: &VolumeView, holder: &HolderView) -> String {
    let name = &volume.name;
    let node = &holder.node_name;
    if !holder.presence.is_up() {
        format!("{node} is down: it will delete {name} when it is up again")
    } else {
        format!(
            "{node} has not deleted {name} yet, and keeps trying: run `docker ps -a --filter \
             volume={name}` on {node} to find containers that use it"
        )
    }
}

pub(crate) fn inspect(volumes: &[VolumeView]) -> Inspected {
    Inspected::new(&volumes.iter().map(docker_json::volume).collect::<Vec<_>>())
}

/// Lists what is lost if these volumes are deleted.
pub(crate) fn deletion(volumes: &[VolumeView]) -> String {
    let mut text = "This permanently deletes:\n".to_owned();

    for volume in volumes {
        let nodes = Vec::from_iter(volume.holders.iter().map(|it| it.node_name.as_str()));
        text += &format!("  volume {}", Tone::Strong.paint(&volume.name));
        if !nodes.is_empty() {
            text += &format!(" on {}", nodes.join(", "));
        }
        text.push('\n');

        for snapshot in &volume.snapshots {
            let SnapshotView { id, kind, .. } = snapshot;
            text += &format!("    snapshot {id} ({kind}) on {}\n", snapshot.node_name);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::status::volume::NodePresence::{Down, Removed, Up};
    use common::status::volume::{HolderRole, HolderState};
    use common::{Stamp, Timestamp, WallTime};
    use expect_test::expect;
    use std::collections::BTreeMap;

    fn sample() -> Vec<VolumeView> {
        let since = Stamp {
            at: Timestamp(0),
            wall: WallTime(1_000),
        };
        let holder = |node, name: &str, state, role, presence| HolderView {
            node: NodeId(node),
            node_name: name.to_owned(),
            since,
            state,
            role,
            presence,
        };
        let volume = |name: &str, holders| VolumeView {
            name: name.to_owned(),
            driver: None,
            options: BTreeMap::new(),
            labels: [("keep".to_owned(), "yes".to_owned())].into(),
            created: since,
            holders,
            primary_reason: "where its first task was placed".to_owned(),
            services: vec!["shop_db".to_owned()],
            ..VolumeView::default()
        };
        vec![
            volume(
                "shop_data",
                vec![holder(
                    1,
                    "rasp11",
                    HolderState::Present,
                    HolderRole::Primary,
                    Down,
                )],
            ),
            volume(
                "shop_cache",
                vec![
                    holder(2, "rasp12", HolderState::Lost, HolderRole::Primary, Up),
                    holder(3, "rasp13", HolderState::Leaving, HolderRole::Other, Up),
                ],
            ),
            volume(
                "/srv/shop",
                vec![
                    holder(
                        4,
                        "rasp14",
                        HolderState::Present,
                        HolderRole::Primary,
                        Removed,
                    ),
                    holder(1, "rasp11", HolderState::Present, HolderRole::Other, Up),
                ],
            ),
        ]
    }

    #[test]
    fn ls_and_inspect() {
        expect![[r#"
            DRIVER    VOLUME NAME   PRIMARY         STANDBY   OTHER COPIES        SERVICES
            local     shop_data     rasp11 (down)                                 shop_db
            local     shop_cache    rasp12 (lost)             rasp13 (removing)   shop_db
        "#]]
        .assert_eq(&list(&sample()[..2]).table());
        expect![[r#"
            DRIVER    VOLUME NAME   PRIMARY                      STANDBY   OTHER COPIES   SERVICES
            bind      /srv/shop     rasp14 (on a removed node)             rasp11         shop_db
        "#]]
        .assert_eq(&list(&sample()[2..]).table());
        expect![[r#"
            {"Copies":"","Driver":"local","Failover":"","Labels":"keep=yes","LastBackup":"","Name":"shop_data","Nodes":"rasp11 (down)","Primary":"rasp11 (down)","PrimaryReason":"where its first task was placed","Scope":"local","Services":"shop_db","Size":"N/A","Standby":""}
        "#]].assert_eq(&list(&sample()[..1]).json());
        expect![[r#"
            [
                {
                    "CreatedAt": "1970-01-01T00:00:01.000Z",
                    "Driver": "local",
                    "Labels": {
                        "keep": "yes"
                    },
                    "Name": "shop_data",
                    "Options": {},
                    "Scope": "local",
                    "PrimaryReason": "where its first task was placed",
                    "Holders": [
                        {
                            "NodeID": "0000000000001",
                            "Node": "rasp11",
                            "CreatedAt": "1970-01-01T00:00:01.000Z",
                            "State": "present",
                            "Primary": true,
                            "NodeDown": true,
                            "NodeRemoved": false
                        }
                    ],
                    "Services": [
                        "shop_db"
                    ],
                    "StandbyPolicy": "",
                    "MoveFailure": ""
                }
            ]
        "#]]
        .assert_eq(&inspect(&sample()[..1]).json());
    }

    #[test]
    fn filters() {
        for (text, count) in [
            ("node=rasp13", 1),
            ("node=rasp1", 0),
            ("name=shop_", 2),
            ("label=keep=yes", 3),
            ("service=shop_db", 3),
            ("driver=bind", 1),
            ("driver=nfs", 0),
        ] {
            let filters = [text.parse().expect("a filter")];
            let found = sample().iter().filter(|it| matches(it, &filters)).count();
            assert_eq!(found, count, "{text}");
        }
    }
}
