//! Removes what skep has added to a machine, for `skep leave` and `skep purge`. Volumes and images
//! stay.
//!
//! It finds everything in the engine, the kernel and the run directory, so it needs neither an
//! agent nor a manager. A step that fails does not prevent the others, and reports what is left.

use crate::engine::docker::{Docker, LinkError};
use crate::engine::{EngineError, host};
use crate::{agent::configs, agent::task_io, docker_sockets, network, watchdog};
use overlay::KernelError;
use runtime::lego::Lego;
use std::collections::BTreeSet;
use std::{io, path::Path, path::PathBuf};

const LIST_COMMANDS: &str = "`docker ps -a --filter label=skep.task.id`, `docker network ls \
                             --filter label=skep.network.id`";

#[derive(Debug, Default)]
pub(super) struct Cleanup {
    /// The volumes of the driver `local`. It is also empty if the engine has not listed them.
    pub(super) volumes: BTreeSet<String>,
    pub(super) leftovers: Vec<Leftover>,
}

/// Something that could not be removed, with the cause and the remedy.
#[derive(Debug, thiserror::Error)]
pub(super) enum Leftover {
    #[error(
        "skep's containers and networks are left, and containers that still run keep their \
         secrets: {0}. Once the engine works, remove what these commands list: {LIST_COMMANDS}"
    )]
    InEngine(EngineError),
    #[error(
        "Docker Engine has not finished all of skep's requests, so it may still create a container \
         or a network. In a few minutes, remove what these commands list: {LIST_COMMANDS}"
    )]
    UnfinishedRequests,
    #[error(
        "the network {name} is left: {source}. Disconnect your own containers from it, and run \
         `docker network rm {name}`"
    )]
    Network { name: String, source: EngineError },
    #[error(transparent)]
    Volume(LinkError),
    #[error("network devices, routes or firewall rules are left until the next reboot: {0}")]
    InKernel(KernelError),
    #[error(transparent)]
    Watchdog(watchdog::WatchdogError),
    #[error("cannot remove {what} from {}: {source}", run_dir.display())]
    Files {
        what: &'static str,
        run_dir: PathBuf,
        source: io::Error,
    },
}

/// `docker` is `None` for a fake engine, for which skep does not change the kernel either. No agent
/// may run meanwhile.
pub(super) async fn clean_up(docker: Option<&Docker>, run_dir: &Path) -> Cleanup {
    let mut cleanup = Cleanup::default();

    // Containers go first, so that they have their networks and files while they shut down.
    if let Some(docker) = docker {
        if let Err(error) = Box::pin(cleanup.clear_engine(docker)).await {
            cleanup.leftovers.push(Leftover::InEngine(error));
        }
        if let Err(error) = Box::pin(network::clear_kernel(run_dir)).await {
            cleanup.leftovers.push(Leftover::InKernel(error));
        }
    }

    if let Err(source) = network::stop_proxy(run_dir).await {
        cleanup.leftovers.push(Leftover::Files {
            what: "the proxy's socket",
            run_dir: run_dir.to_owned(),
            source,
        });
    }
    if let Err(error) = watchdog::end_all(run_dir).await {
        cleanup.leftovers.push(Leftover::Watchdog(error));
    }
    cleanup.clear_run_dir(run_dir);
    cleanup
}

impl Cleanup {
    /// Adds the warning, unless another one already names the same commands.
    pub(super) fn warn_of_unfinished_requests(&mut self) {
        let is_in_engine = |it: &Leftover| matches!(it, Leftover::InEngine(_));
        if !self.leftovers.iter().any(is_in_engine) {
            self.leftovers.push(Leftover::UnfinishedRequests);
        }
    }

    async fn clear_engine(&mut self, docker: &Docker) -> Result<(), EngineError> {
        docker.remove_all_containers().await?;

        let errors = docker.unlink_all_volumes().await?;
        self.leftovers
            .extend(errors.into_iter().map(Leftover::Volume));

        for name in docker.all_networks().await? {
            match docker.remove_network(&name).await {
                Ok(()) => {}
                Err(error) if error.is_transient() => return Err(error),
                Err(source) => self.leftovers.push(Leftover::Network { name, source }),
            }
        }

        self.volumes = docker.local_volume_names().await.unwrap_or_default();
        Ok(())
    }

    /// Removes only skep's own files, because a user may have chosen a directory with others.
    fn clear_run_dir(&mut self, run_dir: &Path) {
        let removals = [
            ("the configs and secrets", configs::erase_all(run_dir)),
            ("the keys of the networks", network::erase_files(run_dir)),
            ("the key for backups", restic::erase_leftovers(run_dir)),
            ("lego's account", Lego::in_run_dir(run_dir).erase_files()),
            ("the list of processes", task_io::erase_files(run_dir)),
            ("the Docker sockets", docker_sockets::erase_all(run_dir)),
            ("the boot mark", host::erase_boot_mark(run_dir)),
        ];

        for (what, removed) in removals {
            if let Err(source) = removed {
                self.leftovers.push(Leftover::Files {
                    what,
                    run_dir: run_dir.to_owned(),
                    source,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_requests_name_the_listing_commands_once() {
        let address = "/run/docker.sock".to_owned();
        let without_engine = Leftover::InEngine(EngineError::Absent { address });

        for leftovers in [Vec::new(), vec![without_engine]] {
            let mut cleanup = Cleanup {
                leftovers,
                ..Cleanup::default()
            };
            cleanup.warn_of_unfinished_requests();

            assert_eq!(cleanup.leftovers.len(), 1);
            assert!(cleanup.leftovers[0].to_string().ends_with(LIST_COMMANDS));
        }
    }
}
