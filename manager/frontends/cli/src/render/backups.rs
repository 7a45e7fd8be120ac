//! The output of `backup`.

use super::output::{Column, List};
use common::WallTime;
use common::formats::units::display_bytes;
use common::time::calendar::rfc3339;
use proto::v1::{BackupStatus, SnapshotView};

pub(crate) fn snapshots(snapshots: &[SnapshotView]) -> List {
    let columns: &[Column<'_, SnapshotView>] = &[
        ("SNAPSHOT", "ID", &|it| format!("{:.8}", it.id).into()),
        ("TIME", "Time", &|it| {
            rfc3339(WallTime(it.time_millis)).into()
        }),
        ("NODE", "Node", &|it| it.node_name.as_str().into()),
        ("SIZE", "Size", &|it| {
            display_bytes(it.size_bytes).to_string().into()
        }),
        ("CONTENT", "Content", &|it| content(it).into()),
    ];
    List::new(snapshots, columns)
}

fn content(snapshot: &SnapshotView) -> String {
    if snapshot.volumes.is_empty() {
        return "cluster state".to_owned();
    }
    snapshot.volumes.join(", ")
}

pub(crate) fn settings(status: &BackupStatus) -> String {
    let schedule = match status.schedule.as_str() {
        "" => "off".to_owned(),
        schedule => format!("{schedule}; next: {}", status.next_run),
    };

    let BackupStatus {
        location,
        retention,
        ..
    } = status;
    format!("Target:     {location}\nSchedule:   {schedule}\nKept:       {retention}")
}

/// Describes the snapshots that were made since the status `before`.
pub(crate) fn new_snapshots(before: &BackupStatus, after: &BackupStatus) -> Vec<String> {
    let line = |it: &SnapshotView| {
        let size = display_bytes(it.size_bytes);
        format!("Saved {} ({size}) as {:.8}.", content(it), it.id)
    };

    let is_new = |new: &&SnapshotView| before.snapshots.iter().all(|it| it.id != new.id);
    after.snapshots.iter().filter(is_new).map(line).collect()
}

pub(crate) fn not_saved(status: &BackupStatus) -> Option<String> {
    if status.not_saved.is_empty() {
        return None;
    }

    Some(format!(
        "skep cannot back up {}: each node has its own data, or the volume has a driver or options \
         or shares its folder (`x-backup: false` hides this warning)",
        status.not_saved.join(", ")
    ))
}
