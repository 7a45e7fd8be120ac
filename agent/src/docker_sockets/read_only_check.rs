//! Refuses a read-only mount that exposes a control socket although its path doesn't say so.
//!
//! `plan` sees only the path. A symlink on the node, or a socket in an unusual place, would make
//! the mount writable without a warning.

use crate::engine::docker::Docker;
use crate::engine::mount_namespace::on_own_thread;
use agent_core::container::OperationFailure;
use common::container::sockets::control_sockets;
use common::container::{Access, ContainerSpec, Mount, MountSource};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The read-only mounts of a task that look harmless, and the sockets that they must not lead to.
#[derive(Debug, Clone)]
pub(crate) struct ReadOnlyCheck {
    sources: Vec<PathBuf>,
    /// A volume that already exists may bind any path.
    volumes: Vec<String>,
    sockets: Vec<PathBuf>,
}

impl ReadOnlyCheck {
    /// Returns `None` if there is nothing to check. `own_sockets` are those that this node uses.
    pub(super) fn of(container: &ContainerSpec, own_sockets: &[PathBuf]) -> Option<ReadOnlyCheck> {
        let looks_harmless =
            |it: &&Mount| it.access == Access::ReadOnly && it.exposed_socket().is_none();
        let paths = container.mounts.iter().filter(looks_harmless);
        let mut sources: Vec<PathBuf> = paths
            .clone()
            .filter_map(|it| Some(it.host_path()?.into()))
            .collect();
        // `/` is among them only if it is mounted without the file systems below it.
        sources.retain(|it| it.parent().is_some());

        let mut volumes = Vec::new();
        for mount in paths.filter(|it| it.host_path().is_none()) {
            if let MountSource::Volume(volume) = &mount.source {
                volumes.extend(volume.name.clone());
            }
        }
        if sources.is_empty() && volumes.is_empty() {
            return None;
        }

        let usual = control_sockets().map(PathBuf::from);
        let sockets = usual.chain(own_sockets.iter().cloned()).collect();
        Some(ReadOnlyCheck {
            sources,
            volumes,
            sockets,
        })
    }

    /// Fails if a mount leads to a socket, or if that can't be ruled out.
    pub(crate) async fn run(&self, docker: &Docker) -> Result<(), OperationFailure> {
        let mut sources = self.sources.clone();
        for volume in &self.volumes {
            let device = Box::pin(docker.device_of(volume)).await;
            sources.extend(device.map_err(|error| OperationFailure::EngineUnreachable {
                detail: error.to_string(),
            })?);
        }
        self.check(&sources).await
    }

    async fn check(&self, sources: &[PathBuf]) -> Result<(), OperationFailure> {
        for source in sources {
            let path = source.clone();
            let sockets = self.sockets.clone();
            let found = on_own_thread(move || find_socket(&path, &sockets));

            let source = source.display();
            let detail = match found.await {
                Ok(None) => continue,
                Ok(Some(socket)) => format!(
                    "the mount of {source} can't be read-only, because it leads to the socket {}. \
                     Mount /var/run/docker.sock instead, or remove `:ro`",
                    socket.display()
                ),
                Err(error) => format!("cannot see where {source} leads: {error}"),
            };
            return Err(OperationFailure::Refused { detail });
        }
        Ok(())
    }
}

/// Returns the socket that `source` is or contains, after following all symlinks.
fn find_socket(source: &Path, sockets: &[PathBuf]) -> io::Result<Option<PathBuf>> {
    let resolved = match fs::canonicalize(source) {
        // Docker creates an empty directory there, or reports the missing path itself.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };

    let mut existing = sockets.iter().flat_map(fs::canonicalize);
    Ok(existing.find(|it| it.starts_with(&resolved)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[tokio::test]
    async fn a_mount_is_refused_unless_it_is_known_to_lead_to_no_socket() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::write(path("socket"), "").unwrap();
        fs::create_dir(path("harmless")).unwrap();
        symlink("socket", path("link")).unwrap();
        symlink("loop", path("loop")).unwrap();

        for (source, is_allowed) in [
            ("harmless", true),
            ("missing", true),
            ("link", false),
            ("loop", false),
        ] {
            let check = ReadOnlyCheck {
                sources: Vec::new(),
                volumes: Vec::new(),
                sockets: vec![path("socket")],
            };
            let checked = check.check(&[path(source)]).await;
            assert_eq!(checked.is_ok(), is_allowed, "{source}");
        }
    }
}
