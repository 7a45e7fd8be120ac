//! Ends what a client has left behind when it disconnects. Each resource has a file on a tmpfs, so
//! the next agent finishes the work of a killed one.

use super::{Outcome, TaskIoError};
use crate::engine::docker::{AccessError, Docker, Process};
use agent_core::container::ContainerId;
use nix::sys::signal::Signal;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// The time between SIGHUP and SIGKILL. A shell saves its history in this time.
const HANG_UP_GRACE: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A slow engine may create a helper long after its client has gone, and the helper would prevent
/// the removal of its volume. So the removal of a missing helper is tried this often.
const MISSING_ATTEMPTS_MAX: u32 = 120;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Process(Process),
    /// A container that only mounts a volume.
    Helper(ContainerId),
}

impl Resource {
    fn file_name(&self) -> String {
        match self {
            Resource::Process(Process::Exec(id)) => format!("exec.{id}"),
            Resource::Process(Process::Main(id)) => format!("main.{id}"),
            Resource::Helper(name) => format!("helper.{name}"),
        }
    }

    fn parse(file_name: &str) -> Option<Resource> {
        let (kind, id) = file_name.split_once('.')?;
        let id = id.to_owned();

        match kind {
            "exec" => Some(Resource::Process(Process::Exec(id))),
            "main" => Some(Resource::Process(Process::Main(ContainerId(id)))),
            "helper" => Some(Resource::Helper(ContainerId(id))),
            _ => None,
        }
    }

    async fn end(&self, docker: &Docker) -> Result<Ending, AccessError> {
        match self {
            Resource::Helper(name) => {
                if !docker.remove_helper(name).await? {
                    return Ok(Ending::Missing);
                }
            }
            Resource::Process(main @ Process::Main(_)) => {
                docker.signal(main, Signal::SIGKILL).await?;
            }
            Resource::Process(Process::Exec(id)) => {
                if let Some(session) = docker.session_of(id).await? {
                    session.signal(Signal::SIGHUP);
                    tokio::time::sleep(HANG_UP_GRACE).await;
                    session.signal(Signal::SIGKILL);
                }
            }
        }
        Ok(Ending::Done)
    }
}

enum Ending {
    Done,
    /// The resource does not exist, but the engine may still create it.
    Missing,
}

#[derive(Clone)]
pub(super) struct Cleanup {
    folder: PathBuf,
    in_use: watch::Sender<BTreeSet<Resource>>,
}

/// Marks a resource as in use. The resource is ended when this is dropped.
pub(super) struct InUse<'a> {
    cleanup: &'a Cleanup,
    resource: Resource,
}

impl InUse<'_> {
    /// Releases the resource without ending it.
    pub(super) fn keep(self) {
        let file = self.cleanup.folder.join(self.resource.file_name());
        // If this fails, the resource is ended.
        drop(std::fs::remove_file(file));
    }
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        let in_use = &self.cleanup.in_use;
        in_use.send_if_modified(|it| it.remove(&self.resource));
    }
}

impl Cleanup {
    pub(super) fn start(scope: &Scope, docker: Docker, folder: PathBuf) -> Cleanup {
        let cleanup = Cleanup {
            folder,
            in_use: watch::Sender::default(),
        };
        scope.spawn_until_cancelled("cleanup", OnFailure::Log, cleanup.clone().run(docker));
        cleanup
    }

    pub(super) fn register(&self, resource: Resource) -> Outcome<InUse<'_>> {
        let path = self.folder.join(resource.file_name());

        // The resource is in use before its file exists, or `run` could end it at once.
        self.in_use
            .send_if_modified(|it| it.insert(resource.clone()));
        let in_use = InUse {
            cleanup: self,
            resource,
        };

        std::fs::create_dir_all(&self.folder)
            .and_then(|()| std::fs::write(&path, ""))
            .map_err(|source| TaskIoError::CleanupFile { path, source })?;
        Ok(in_use)
    }

    /// Waits until the resource is registered.
    pub(super) async fn wait_for(&self, resource: Resource) {
        let mut in_use = self.in_use.subscribe();
        // `self` has a sender, so this cannot fail.
        drop(in_use.wait_for(|it| it.contains(&resource)).await);
    }

    /// Ends each resource that has a file but is not in use, whenever the set in use changes.
    async fn run(self, docker: Docker) {
        let mut changes = self.in_use.subscribe();
        let mut missing: BTreeMap<Resource, u32> = BTreeMap::new();
        loop {
            let mut has_leftovers = false;
            let files = std::fs::read_dir(&self.folder).into_iter().flatten();
            for file in files.flatten() {
                let Some(resource) = file.file_name().to_str().and_then(Resource::parse) else {
                    continue;
                };
                if self.in_use.borrow().contains(&resource) {
                    continue;
                }

                let is_over = match Box::pin(resource.end(&docker)).await {
                    Ok(Ending::Done) => true,
                    Ok(Ending::Missing) => {
                        let attempts = missing.entry(resource.clone()).or_default();
                        *attempts += 1;
                        *attempts >= MISSING_ATTEMPTS_MAX
                    }
                    Err(_) => false,
                };

                if is_over && std::fs::remove_file(file.path()).is_ok() {
                    missing.remove(&resource);
                } else {
                    has_leftovers = true;
                }
            }

            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(RETRY_AFTER), if has_leftovers => {}
            }
        }
    }
}
