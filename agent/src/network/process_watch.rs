//! Detects the exit of a container's process before the engine reports it. In between, clients
//! would still be sent to the dead task.

use crate::{engine::docker::Docker, waiting::Running};
use agent_core::container::ContainerId;
use common::{TaskId, network::map::NetworkMap};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::{collections::BTreeSet, io};
use tokio::io::unix::AsyncFd;

pub(super) struct ProcessWatches {
    docker: Docker,
    /// Each returns its task when the process of the task exits.
    running: Running<TaskId>,
    watched: BTreeSet<TaskId>,
}

impl ProcessWatches {
    pub(super) fn new(docker: Docker) -> ProcessWatches {
        ProcessWatches {
            docker,
            running: Running::default(),
            watched: BTreeSet::new(),
        }
    }

    /// Watches the processes of tasks that have addresses on networks.
    pub(super) fn watch(&mut self, map: &NetworkMap, started: Vec<(TaskId, ContainerId)>) {
        let tasks = map.services.values().flat_map(|it| &it.tasks);
        let mapped: BTreeSet<TaskId> = tasks
            .filter(|it| !it.addresses.is_empty())
            .map(|it| it.id)
            .collect();

        for (task, container) in started {
            if mapped.contains(&task) && self.watched.insert(task) {
                let exit = wait_for_exit(self.docker.clone(), container);
                self.running.push(async move {
                    exit.await;
                    task
                });
            }
        }
    }

    pub(super) async fn next(&mut self) -> TaskId {
        let task = self.running.next().await;
        self.watched.remove(&task);
        task
    }
}

/// Resolves when the process has exited. Waits forever if the process cannot be watched, because
/// the engine reports the exit as well.
async fn wait_for_exit(docker: Docker, container: ContainerId) {
    let exited = match docker.process(&container).await {
        Some(pid) => wait_for_pid(pid, &container).await,
        None => Err(io::Error::other("the engine reports no process")),
    };
    if let Err(error) = exited {
        tracing::debug!(%error, %container, "cannot watch the container's process");
        std::future::pending::<()>().await;
    }
}

async fn wait_for_pid(pid: i32, container: &ContainerId) -> io::Result<()> {
    let process = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    let handle = match pidfd_open(process, PidfdFlags::NONBLOCK) {
        Err(rustix::io::Errno::SRCH) => return Ok(()),
        handle => handle?,
    };

    // The engine may be in another PID namespace, or the PID may have been reused.
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    if !groups.contains(&container.0) {
        return Err(io::Error::other(
            "the process does not belong to the container",
        ));
    }

    #[expect(deprecated, reason = "its replacement is an unsafe function")]
    let handle = AsyncFd::new(handle)?;
    handle.readable().await.map(drop)
}
