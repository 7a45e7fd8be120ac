//! The output of `snapshot ls`.

use super::output::{Column, List};
use common::WallTime;
use common::formats::text::joined;
use common::formats::units::display_bytes;
use common::status::backup::BackupView;
use common::status::volume::SnapshotView;
use common::time::calendar::rfc3339;
use common::volume::VolumeName;
use std::collections::BTreeSet;

/// A snapshot on a node, or a backup.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) id: String,
    pub(crate) volumes: BTreeSet<VolumeName>,
    kind: String,
    node: String,
    time: Option<WallTime>,
    size_bytes: Option<u64>,
    status: String,
    failure: String,
}

impl Listed {
    pub(crate) fn of_snapshot(snapshot: &SnapshotView) -> Listed {
        let remark = if snapshot.presence.is_up() {
            ""
        } else {
            " (down)"
        };
        Listed {
            id: snapshot.id.to_string(),
            volumes: snapshot.volumes.clone(),
            kind: snapshot.kind.clone(),
            node: format!("{}{remark}", snapshot.node_name),
            time: snapshot.time,
            size_bytes: snapshot.size_bytes,
            status: snapshot.status.to_string(),
            failure: snapshot.failure.clone(),
        }
    }

    pub(crate) fn of_backup(backup: &BackupView) -> Listed {
        Listed {
            id: format!("{:.8}", backup.id),
            volumes: backup.volumes.iter().cloned().collect(),
            kind: "backup".to_owned(),
            node: String::new(),
            time: Some(backup.time),
            size_bytes: Some(backup.size_bytes),
            status: String::new(),
            failure: String::new(),
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let Listed {
            id, node, failure, ..
        } = self;
        (!failure.is_empty()).then(|| format!("snapshot {id} on {node}: {failure}"))
    }
}

pub(crate) fn list(snapshots: &[Listed]) -> List {
    let columns: &[Column<'_, Listed>] = &[
        ("ID", "ID", &|it| it.id.as_str().into()),
        ("VOLUMES", "Volumes", &|it| {
            joined(&Vec::from_iter(&it.volumes), ", ").into()
        }),
        ("KIND", "Kind", &|it| it.kind.as_str().into()),
        ("NODE", "Node", &|it| it.node.as_str().into()),
        ("AS OF", "Time", &|it| {
            it.time.map_or("unknown".to_owned(), rfc3339).into()
        }),
        ("SIZE", "Size", &|it| {
            let size = it.size_bytes.map(|bytes| display_bytes(bytes).to_string());
            size.unwrap_or_default().into()
        }),
        ("STATUS", "Status", &|it| it.status.as_str().into()),
    ];
    List::new(snapshots, columns)
}
