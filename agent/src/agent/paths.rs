//! Reports what this node has at the paths of bind mounts and devices.
//!
//! The leader asks only while a task waits for a node. Without such a task, nothing here runs.

use crate::waiting::sleep_until;
use common::volume::PathState;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A waiting task starts this long after a user has mounted the disk or plugged in the device.
const INSPECT_EVERY: Duration = Duration::from_secs(3);

pub(crate) type PathStates = BTreeMap<String, PathState>;

/// Answers each request, and after that each change.
pub(super) async fn report(
    mut requests: watch::Receiver<BTreeSet<String>>,
    reports: watch::Sender<PathStates>,
) {
    let mut next = None;
    loop {
        let is_requested = tokio::select! {
            Ok(()) = requests.changed() => true,
            () = sleep_until(next) => false,
        };
        let paths = requests.borrow_and_update().clone();
        if paths.is_empty() {
            next = None;
            continue;
        }

        // A path on a network file system can hang.
        let inspect_all =
            || paths.into_iter().map(|it| (it.clone(), inspect(it.as_ref()))).collect();
        let inspected: Result<PathStates, _> = tokio::task::spawn_blocking(inspect_all).await;
        if let Ok(states) = inspected
            && (is_requested || states != *reports.borrow())
        {
            reports.send_replace(states);
        }
        next = Some(Instant::now() + INSPECT_EVERY);
    }
}

fn inspect(path: &Path) -> PathState {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => {}
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return PathState::Missing;
        }
        Ok(_) => return PathState::Content,
        // Docker Engine may have more permissions, so this must neither attract nor block a task.
        Err(_) => return PathState::Empty,
    }

    // A new file system is not quite empty.
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let mut names = entries.map(|it| it.file_name());
    if names.any(|it| it != "lost+found") { PathState::Content } else { PathState::Empty }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_devices_and_filled_directories_are_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for directory in ["empty", "disk/lost+found", "data"] {
            std::fs::create_dir_all(path(directory)).unwrap();
        }
        std::fs::write(path("data/row"), "").unwrap();

        for (name, expected) in [
            ("missing", PathState::Missing),
            ("data/row/below", PathState::Missing),
            ("empty", PathState::Empty),
            ("disk", PathState::Empty),
            ("data", PathState::Content),
            ("data/row", PathState::Content),
            ("/dev/null", PathState::Content),
        ] {
            assert_eq!(inspect(&path(name)), expected, "{name}");
        }
    }
}
