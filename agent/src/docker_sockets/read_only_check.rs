//! Refuses a read-only mount that exposes a control socket although its path doesn't say so.
//!
//! `plan` sees only the path. A symlink on the node, or a socket in an unusual place, would make
//! the mount writable without a warning.

use crate::engine::mount_namespace::on_own_thread;
use agent_core::container::OperationFailure;
use common::container::sockets::control_sockets;
use common::container::{Access, ContainerSpec, Mount};
use std::fs;
use std::path::PathBuf;

/// The read-only mounts of a task that look harmless, and the sockets that they must not lead to.
#[derive(Debug, Clone)]
pub(crate) struct ReadOnlyCheck {
    sources: Vec<PathBuf>,
    sockets: Vec<PathBuf>,
}

impl ReadOnlyCheck {
    /// Returns `None` if there is nothing to check. `own_sockets` are those that this node uses.
    pub(super) fn of(container: &ContainerSpec, own_sockets: &[PathBuf]) -> Option<ReadOnlyCheck> {
        let looks_harmless =
            |it: &&Mount| it.access == Access::ReadOnly && it.exposed_socket().is_none();
        let paths = container.mounts.iter().filter(looks_harmless);
        let mut sources: Vec<PathBuf> = paths
            .filter_map(|it| Some(it.host_path()?.into()))
            .collect();
        // `/` is among them only if it is mounted without the file systems below it.
        sources.retain(|it| it.parent().is_some());

        let usual = control_sockets().map(PathBuf::from);
        let sockets = usual.chain(own_sockets.iter().cloned()).collect();
        (!sources.is_empty()).then_some(ReadOnlyCheck { sources, sockets })
    }

    pub(crate) async fn run(&self) -> Result<(), OperationFailure> {
        let check = self.clone();

        // A path that hangs is on a network file system, which has none of these sockets.
        match on_own_thread(move || Ok(check.find_problem())).await {
            Ok(Some(detail)) => Err(OperationFailure::Refused { detail }),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    fn find_problem(&self) -> Option<String> {
        let sockets: Vec<PathBuf> = self.sockets.iter().flat_map(fs::canonicalize).collect();

        self.sources.iter().find_map(|source| {
            let resolved = fs::canonicalize(source).ok()?;
            let socket = sockets.iter().find(|it| it.starts_with(&resolved))?;

            Some(format!(
                "the mount of {} can't be read-only, because it leads to the socket {}. Mount \
                 /var/run/docker.sock instead, or remove `:ro`",
                source.display(),
                socket.display()
            ))
        })
    }
}
