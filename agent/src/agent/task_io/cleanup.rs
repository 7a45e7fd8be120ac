//! Ends what a client has left behind when it disconnects. Each resource has a file on a tmpfs, so
//! the next agent finishes the work of a killed one.

use crate::engine::docker::{AccessError, Docker, Process};
use agent_core::container::ContainerId;
use nix::sys::signal::Signal;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// Between SIGHUP and SIGKILL. A shell saves its history in this time.
const HANG_UP_GRACE: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);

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
        let (kind, id) = file_name
            .split_once('.')
            .map(|(kind, id)| (kind, id.to_owned()))?;
        match kind {
            "exec" => Some(Resource::Process(Process::Exec(id))),
            "main" => Some(Resource::Process(Process::Main(ContainerId(id)))),
            "helper" => Some(Resource::Helper(ContainerId(id))),
            _ => None,
        }
    }

    async fn end(&self, docker: &Docker) -> Result<(), AccessError> {
        match self {
            Resource::Helper(name) => docker.remove_helper(name).await,
            Resource::Process(main @ Process::Main(_)) => {
                docker.signal(main, Signal::SIGKILL).await
            }
            Resource::Process(Process::Exec(id)) => {
                if let Some(session) = docker.session_of(id).await? {
                    session.signal(Signal::SIGHUP);
                    tokio::time::sleep(HANG_UP_GRACE).await;
                    session.signal(Signal::SIGKILL);
                }
                Ok(())
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct Cleanup {
    folder: PathBuf,
    in_use: watch::Sender<BTreeSet<Resource>>,
}

/// The resource is ended when this is dropped.
pub(super) struct InUse<'a>(&'a Cleanup, Resource);

impl InUse<'_> {
    pub(super) fn keep(self) {
        // If this fails, the resource is ended.
        drop(std::fs::remove_file(self.0.folder.join(self.1.file_name())));
    }
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        self.0.in_use.send_if_modified(|it| it.remove(&self.1));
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

    pub(super) fn register(&self, resource: Resource) -> Result<InUse<'_>, String> {
        let file = self.folder.join(resource.file_name());
        self.in_use
            .send_if_modified(|it| it.insert(resource.clone()));
        let in_use = InUse(self, resource);
        let written =
            std::fs::create_dir_all(&self.folder).and_then(|()| std::fs::write(&file, ""));
        written
            .map(|()| in_use)
            .map_err(|error| format!("cannot write {}: {error}", file.display()))
    }

    pub(super) async fn wait_for(&self, resource: Resource) {
        // `self` has a sender, so this cannot fail.
        drop(
            self.in_use
                .subscribe()
                .wait_for(|it| it.contains(&resource))
                .await,
        );
    }

    async fn run(self, docker: Docker) {
        let mut changes = self.in_use.subscribe();
        loop {
            let mut has_failed = false;
            for file in std::fs::read_dir(&self.folder)
                .into_iter()
                .flatten()
                .flatten()
            {
                let resource = file.file_name().to_str().and_then(Resource::parse);
                let Some(unused) = resource.filter(|it| !self.in_use.borrow().contains(it)) else {
                    continue;
                };
                let ended = Box::pin(unused.end(&docker)).await;
                has_failed |= ended.is_err() || std::fs::remove_file(file.path()).is_err();
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(RETRY_AFTER), if has_failed => {}
            }
        }
    }
}
