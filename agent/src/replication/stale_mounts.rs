//! Reports the running tasks whose disk was mounted, unmounted or unplugged after their start,
//! and a disk of theirs that is almost full.
//!
//! The engine is asked only after a task has started or ended, and the checks use the kernel's
//! caches. Without a task that has data at a path of this node, nothing here runs.

use super::{disks, on_host_thread};
use crate::engine::docker::{Docker, FreeSpace, RunningMount};
use crate::usage::sampler::Targets;
use common::TaskId;
use common::node::load::is_disk_almost_full;
use common::volume::primary_report::{DiskFailure, PrimaryReport};
use common::volume::writers::data_paths;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

const CHECK_EVERY: Duration = Duration::from_secs(5);

pub(crate) async fn report(
    docker: Docker,
    mut targets: watch::Receiver<Targets>,
    primary: watch::Sender<PrimaryReport>,
) {
    loop {
        let mut tasks_by_container = BTreeMap::new();
        let mut paths = Vec::new();
        for (assignment, _) in &targets.borrow_and_update().running {
            tasks_by_container.insert(assignment.container_name(), assignment.task);
            paths.extend(data_paths(&assignment.spec).into_iter().map(PathBuf::from));
        }

        if paths.is_empty() {
            publish(&primary, BTreeMap::new(), None);
            if targets.changed().await.is_err() {
                return;
            }
            continue;
        }

        // The heartbeats report an engine that does not answer.
        let Ok(mounts) = Box::pin(docker.running_mounts(&paths)).await else {
            tokio::time::sleep(CHECK_EVERY).await;
            continue;
        };

        loop {
            let stale = find_stale(&mounts, &tasks_by_container).await;
            publish(
                &primary,
                stale,
                find_full(&mounts, &tasks_by_container).await,
            );

            tokio::time::sleep(CHECK_EVERY).await;
            if targets.has_changed().unwrap_or(false) {
                break;
            }
        }
    }
}

async fn find_stale(
    mounts: &[RunningMount],
    tasks_by_container: &BTreeMap<String, TaskId>,
) -> BTreeMap<TaskId, String> {
    let mut stale = BTreeMap::new();
    for mount in mounts {
        if let Some(task) = tasks_by_container.get(&mount.container)
            && is_stale(mount.clone()).await
        {
            stale.insert(*task, mount.source.display().to_string());
        }
    }
    stale
}

async fn find_full(
    mounts: &[RunningMount],
    tasks_by_container: &BTreeMap<String, TaskId>,
) -> Option<String> {
    let paths: Vec<PathBuf> = mounts
        .iter()
        .filter(|it| it.is_writable && tasks_by_container.contains_key(&it.container))
        .map(|it| it.source.clone())
        .collect();

    let first_full = move || {
        let mut disks = paths.into_iter().filter_map(|it| FreeSpace::of(it).ok());
        disks.find(|it| is_disk_almost_full(it.bytes, it.total_bytes))
    };
    let full = on_host_thread(first_full).await.ok()??;
    Some(full.folder.display().to_string())
}

async fn is_stale(mount: RunningMount) -> bool {
    match disks::check(mount.source.clone()).await {
        Some(DiskFailure::Missing | DiskFailure::Unreadable) => true,
        Some(DiskFailure::ReadOnly) | None => on_host_thread(move || mount.is_stale())
            .await
            .unwrap_or(false),
    }
}

fn publish(
    primary: &watch::Sender<PrimaryReport>,
    stale: BTreeMap<TaskId, String>,
    full: Option<String>,
) {
    primary.send_if_modified(|report| {
        let is_news = report.stale_mounts != stale || report.path_on_full_disk != full;
        report.stale_mounts = stale;
        report.path_on_full_disk = full;
        is_news
    });
}
