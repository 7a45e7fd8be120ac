//! Reports the running tasks whose disk was mounted, unmounted or unplugged after their start.
//!
//! The engine is asked only after a task has started or ended, and the checks use the kernel's
//! caches. Without a task that has data at a path of this node, nothing here runs.

use super::{disks, on_host_thread};
use crate::engine::docker::{Docker, RunningMount};
use crate::usage::sampler::Targets;
use common::TaskId;
use common::volume::home_report::{DiskFailure, HomeReport};
use common::volume::writers::data_paths;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

const CHECK_EVERY: Duration = Duration::from_secs(5);

pub(crate) async fn report(
    docker: Docker,
    mut targets: watch::Receiver<Targets>,
    home: watch::Sender<HomeReport>,
) {
    loop {
        let mut tasks_by_container = BTreeMap::new();
        let mut paths = Vec::new();
        for (assignment, _) in &targets.borrow_and_update().running {
            tasks_by_container.insert(assignment.container_name(), assignment.task);
            paths.extend(data_paths(&assignment.spec).into_iter().map(PathBuf::from));
        }

        if paths.is_empty() {
            publish(&home, BTreeMap::new());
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
            publish(&home, find_stale(&mounts, &tasks_by_container).await);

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

async fn is_stale(mount: RunningMount) -> bool {
    match disks::check(mount.source.clone()).await {
        Some(DiskFailure::Missing | DiskFailure::Unreadable) => true,
        Some(DiskFailure::ReadOnly) | None => on_host_thread(move || mount.is_stale())
            .await
            .unwrap_or(false),
    }
}

fn publish(home: &watch::Sender<HomeReport>, stale: BTreeMap<TaskId, String>) {
    home.send_if_modified(|report| {
        let is_news = report.stale_mounts != stale;
        report.stale_mounts = stale;
        is_news
    });
}
