//! The sockets that tasks get in the place of `/var/run/docker.sock`.
//!
//! A bind mount refers to the socket itself, not to its path, and a socket ends with its daemon. So
//! the next daemon creates the sockets again, and mounts them into the running containers.

use super::read_only_check::ReadOnlyCheck;
use super::{RETRY_AFTER, bind, serve};
use crate::engine::docker::Docker;
use crate::engine::mount_namespace::replace_mount;
use agent_core::container::ContainerId;
use common::TaskId;
use common::container::{Access, BindMount, ContainerSpec, DockerApi, MountSource};
use common::network::report::NetworkReport;
use common::task::assignment::Assignment;
use docker_socket::{Settings, TaskClient};
use runtime::files::if_exists;
use runtime::supervisor::{OnFailure, Scope};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// Contains one folder per task.
const FOLDER: &str = "docker-sockets";
/// Describes the sockets in a task's folder, for the next daemon.
const RECORD: &str = "sockets.json";
/// An engine that starts together with the daemon may not answer at once.
const REMOUNT_ATTEMPTS: u32 = 120;

pub(crate) struct TaskSockets {
    scope: Scope,
    docker: Docker,
    daemon: PathBuf,
    root: PathBuf,
    /// The sockets of a task are served until its scope is cancelled.
    tasks: BTreeMap<TaskId, Scope>,
    report: watch::Sender<NetworkReport>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    /// The name of the task's container.
    container: String,
    sockets: Vec<Socket>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Socket {
    path: PathBuf,
    /// The path in the container.
    target: String,
    client: TaskClient,
}

impl TaskSockets {
    /// Serves the tasks of a previous daemon at once, because no manager may be reachable.
    pub(crate) fn open(
        scope: &Scope,
        docker: &Docker,
        run_dir: &Path,
        daemon: &Path,
        report: watch::Sender<NetworkReport>,
    ) -> Self {
        let mut sockets = TaskSockets {
            scope: scope.clone(),
            docker: docker.clone(),
            daemon: daemon.to_owned(),
            root: run_dir.join(FOLDER),
            tasks: BTreeMap::new(),
            report,
        };

        let folders = fs::read_dir(&sockets.root).into_iter().flatten().flatten();
        for task in folders.filter_map(|it| it.file_name().to_str()?.parse().ok()) {
            if let Err(error) = sockets.resume(task) {
                tracing::warn!(%error, %task, "cannot serve the Docker socket of a task again");
            }
        }
        sockets
    }

    /// Creates the task's sockets, and puts them into its mounts.
    pub(crate) fn provide(&mut self, assignment: &mut Arc<Assignment>) -> io::Result<()> {
        let container = &assignment.spec.container;
        let api = container.docker_api;
        if api == DockerApi::Engine || !container.mounts.iter().any(|it| it.is_docker_socket()) {
            return Ok(());
        }

        let assignment = Arc::make_mut(assignment);
        let folder = self.folder(assignment.task);
        let name = assignment.slot_name();
        let mut record = Record {
            container: assignment.container_name(),
            sockets: Vec::new(),
        };

        let mounts = &mut Arc::make_mut(&mut assignment.spec).container.mounts;
        for mount in mounts.iter_mut().filter(|it| it.is_docker_socket()) {
            let path = folder.join(format!("{}.sock", record.sockets.len()));
            mount.source = MountSource::Bind(BindMount::of_path(path.display().to_string()));

            record.sockets.push(Socket {
                path,
                target: mount.target.clone(),
                client: TaskClient {
                    name: name.clone(),
                    is_read_only: mount.access == Access::ReadOnly,
                    sees_all_nodes: api == DockerApi::AllNodes,
                },
            });
        }

        // Only root may enter the folder, so the permissions of a socket count in containers only.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder)?;
        fs::write(folder.join(RECORD), serde_json::to_vec(&record)?)?;
        self.listen(assignment.task, &record).map(drop)
    }

    pub(crate) fn read_only_check(&self, container: &ContainerSpec) -> Option<ReadOnlyCheck> {
        let own_sockets = [
            self.docker.socket().to_owned(),
            self.daemon.clone(),
            self.root.with_file_name(super::NODE_SOCKET),
        ];
        ReadOnlyCheck::of(container, &own_sockets)
    }

    /// Removes the sockets of all tasks that cannot use them any more.
    pub(crate) fn retain(&mut self, may_run: impl Fn(TaskId) -> bool) {
        for (task, scope) in self.tasks.extract_if(.., |task, _| !may_run(*task)) {
            scope.token().cancel();
            self.report
                .send_if_modified(|it| it.refused_socket_writers.remove(&task));

            if let Err(error) = if_exists(fs::remove_dir_all(self.root.join(task.to_string()))) {
                tracing::warn!(%error, %task, "cannot remove the Docker socket of a task");
            }
        }
    }

    fn folder(&self, task: TaskId) -> PathBuf {
        self.root.join(task.to_string())
    }

    fn resume(&mut self, task: TaskId) -> io::Result<()> {
        let text = fs::read(self.folder(task).join(RECORD))?;
        let record: Record = serde_json::from_slice(&text)?;

        let scope = self.listen(task, &record)?;
        let remounting = remount(self.docker.clone(), record);
        scope.spawn_until_cancelled("remount", OnFailure::Log, remounting);
        Ok(())
    }

    fn listen(&mut self, task: TaskId, record: &Record) -> io::Result<Scope> {
        let scope = self.scope.child("docker sockets");
        if let Some(previous) = self.tasks.insert(task, scope.clone()) {
            previous.token().cancel();
        }

        let engine = self.docker.socket();
        for socket in &record.sockets {
            let listener = bind(&socket.path, |it| copy_permissions(engine, it))?;
            let settings = Settings {
                engine: engine.to_owned(),
                daemon: self.daemon.clone(),
                task: Some(socket.client.clone()),
            };

            let report = self.report.clone();
            let serving = serve(listener, settings, move || {
                report.send_if_modified(|it| it.refused_socket_writers.insert(task));
            });
            scope.spawn_until_cancelled("docker socket", OnFailure::Log, serving);
        }
        Ok(scope)
    }
}

/// Removes the sockets of all tasks.
pub(crate) fn erase_all(run_dir: &Path) -> io::Result<()> {
    if_exists(fs::remove_dir_all(run_dir.join(FOLDER))).map(drop)
}

/// Containers without root get access through the group of the engine's socket.
fn copy_permissions(engine: &Path, socket: &Path) -> io::Result<()> {
    let Some(metadata) = if_exists(fs::metadata(engine))? else {
        return Ok(());
    };

    chown(socket, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(socket, metadata.permissions())
}

async fn remount(docker: Docker, record: Record) {
    let container = ContainerId(record.container);

    for _ in 0..REMOUNT_ATTEMPTS {
        let Some(process) = docker.process(&container).await else {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        };

        for socket in &record.sockets {
            let mount = || replace_mount(process, &socket.path, &socket.target);
            if let Err(error) = runtime::threads::run_blocking(mount) {
                let task = &socket.client.name;
                tracing::warn!(
                    %error,
                    task,
                    "the task has lost its Docker socket: restart it with `skep service update \
                     --force`"
                );
            }
        }
        return;
    }
}
