//! The output of `backup`.

use super::output::{Column, List};
use common::formats::text::joined;
use common::formats::units::display_bytes;
use common::status::backup::{BackupStatus, BackupView};
use common::time::calendar::rfc3339;

pub(crate) fn snapshots(snapshots: &[BackupView]) -> List {
    let columns: &[Column<'_, BackupView>] = &[
        ("SNAPSHOT", "ID", &|it| format!("{:.8}", it.id).into()),
        ("TIME", "Time", &|it| rfc3339(it.time).into()),
        ("NODE", "Node", &|it| it.node_name.as_str().into()),
        ("SIZE", "Size", &|it| {
            display_bytes(it.size_bytes).to_string().into()
        }),
        ("CONTENT", "Content", &|it| content(it).into()),
    ];
    List::new(snapshots, columns)
}

fn content(snapshot: &BackupView) -> String {
    if snapshot.volumes.is_empty() {
        return "cluster state".to_owned();
    }
    joined(&snapshot.volumes, ", ")
}

pub(crate) fn settings(status: &BackupStatus) -> String {
    let schedule = match (&status.schedule, &status.next_run) {
        (None, _) => "off".to_owned(),
        (Some(schedule), None) => schedule.clone(),
        (Some(schedule), Some(next)) => format!("{schedule}; next: {next}"),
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
    let line = |it: &BackupView| {
        let size = display_bytes(it.size_bytes);
        format!("Saved {} ({size}) as {:.8}.", content(it), it.id)
    };

    let is_new = |new: &&BackupView| before.snapshots.iter().all(|it| it.id != new.id);
    after.snapshots.iter().filter(is_new).map(line).collect()
}

pub(crate) fn not_saved(status: &BackupStatus) -> Option<String> {
    if status.not_saved.is_empty() {
        return None;
    }

    Some(format!(
        "skep cannot back up {}: each node has its own data, or the volume has a driver or options \
         or shares its folder (`x-backup: false` hides this warning)",
        joined(&status.not_saved, ", ")
    ))
}
