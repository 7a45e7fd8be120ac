//! The folders that running containers have mounted.
//!
//! A container keeps the folder that it got at its start. If a user then mounts a disk over it, or
//! replaces it, the path on the node leads to other files than those that the container writes.

use super::Docker;
use super::volume_files::name_of;
use crate::engine::EngineResult;
use agent_core::container::ContainerId;
use bollard::query_parameters::ListContainersOptionsBuilder;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

/// A mount of a running container.
#[derive(Debug, Clone)]
pub(crate) struct RunningMount {
    pub(crate) container: String,
    /// The path on the node.
    pub(crate) source: PathBuf,
    pub(crate) is_writable: bool,
    /// The path in the container.
    target: String,
    pid: i32,
    /// Of a volume, a container may mount only a subpath.
    is_volume: bool,
}

impl Docker {
    /// Returns the mounts whose sources are at or below one of the paths.
    pub(crate) async fn running_mounts(
        &self,
        paths: &[PathBuf],
    ) -> EngineResult<Vec<RunningMount>> {
        let client = self.client().await?;
        let running = ListContainersOptionsBuilder::new().build();
        let containers = self.quickly(client.list_containers(Some(running))).await?;
        let bound = self.bound_folders().await?;

        let mut mounts = Vec::new();
        for container in &containers {
            let id = ContainerId(container.id.clone().unwrap_or_default());

            for mount in container.mounts.iter().flatten() {
                let listed = PathBuf::from(mount.source.clone().unwrap_or_default());
                let source = bound.get(&listed).cloned().unwrap_or(listed);

                if paths.iter().any(|it| source.starts_with(it))
                    && let Some(pid) = Box::pin(self.process(&id)).await
                {
                    mounts.push(RunningMount {
                        container: name_of(container).to_owned(),
                        source,
                        target: mount.destination.clone().unwrap_or_default(),
                        is_writable: mount.rw != Some(false),
                        pid,
                        is_volume: mount.name.is_some(),
                    });
                }
            }
        }
        Ok(mounts)
    }
}

impl RunningMount {
    /// Whether the container is known to have another folder than the one that is at the source
    /// now. Call this in the host's mount namespace.
    pub(crate) fn is_stale(&self) -> bool {
        let (Ok(on_node), Ok(in_container)) = (fs::metadata(&self.source), self.in_container())
        else {
            return false;
        };

        let is_other_disk = on_node.dev() != in_container.dev();
        let is_other_folder = !self.is_volume && on_node.ino() != in_container.ino();
        is_other_disk || is_other_folder
    }

    /// Fails for a single file, which editors replace all the time, and before Linux 5.6.
    fn in_container(&self) -> io::Result<Metadata> {
        let root = File::open(format!("/proc/{}/root", self.pid))?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;

        let folder = rustix::fs::openat2(
            root,
            &self.target,
            flags,
            Mode::empty(),
            ResolveFlags::IN_ROOT,
        )?;
        File::from(folder).metadata()
    }
}
