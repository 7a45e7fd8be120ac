//! The watchdog: a separate process that kills a container when its lease expires, even if the
//! agent is frozen or has crashed. [`agent_core::lease`] decides on the leases, and this module
//! copies them to the files that the watchdog reads.

mod container_processes;
mod engine_api;
mod process;
mod register;
mod shutdown;

pub(crate) use container_processes::kill_all;
pub(crate) use process::run_if_requested;
pub(crate) use shutdown::{WatchdogError, end_all};

use crate::engine::{OperationResult, host};
use agent_core::container::{ContainerId, OperationFailure};
use agent_core::health::Health;
use agent_core::lease::{BootTime, Lease, LeaseStatus, Leases};
use agent_core::leased_state::LeasedState;
use agent_core::worker::Worker;
use common::{NodeId, Version};
use register::Register;
use runtime::child_process;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// Contains a register for each membership.
fn folder(run_dir: &Path) -> PathBuf {
    run_dir.join("fence")
}

pub(crate) struct WatchdogHandle {
    pub(crate) leases: Leases,
    register: Register,
    /// The lengths that are in the register.
    registered: BTreeMap<ContainerId, Duration>,
    /// The engine's socket. It is `None` for a fake engine, which needs no watchdog.
    engine: Option<PathBuf>,
    watchdog: Option<Child>,
    /// Watchdogs that are no longer needed and may not have exited yet.
    previous: Vec<Child>,
}

impl WatchdogHandle {
    /// Takes over the containers and the lease of the agent that ran before. Every membership has
    /// its own directory: a new lease does not apply to the containers of an old membership.
    pub(crate) fn open(run_dir: &Path, node: NodeId, engine: Option<PathBuf>) -> WatchdogHandle {
        let register = Register::at(folder(run_dir).join(node.to_string()));
        let registered = register.lengths();
        let granted_at = register.granted_at().filter(|_| !registered.is_empty());

        let mut handle = WatchdogHandle {
            leases: Leases::resume(granted_at, registered.clone()),
            register,
            registered,
            engine,
            watchdog: None,
            previous: Vec::new(),
        };
        if !handle.registered.is_empty()
            && let Err(error) = handle.ensure_watchdog()
        {
            tracing::error!(%error, "cannot start the watchdog");
        }
        handle
    }

    /// Returns the version of the data leases that the watchdog enforces from now on.
    pub(crate) fn renew(
        &mut self,
        worker: &Worker,
        heartbeat_sent: BootTime,
    ) -> io::Result<Version> {
        self.leases.renew(worker, heartbeat_sent);
        if self.leases.lengths().is_empty() {
            return Ok(self.leases.applied_version());
        }

        self.register.set_granted_at(self.leases.granted_at())?;
        for (container, length) in self.leases.lengths() {
            if self.registered.get(container) == Some(length) {
                continue;
            }

            self.register.set_length(container, *length)?;
            if !self.registered.contains_key(container) {
                self.register.insert(container, LeasedState::Running)?;
            }
            self.registered.insert(container.clone(), *length);
        }

        self.ensure_watchdog()?;
        Ok(self.leases.applied_version())
    }

    /// Makes sure that a watchdog runs. The agent calls this before the engine starts a container,
    /// or stops it because the lease expires soon.
    pub(crate) fn guard(&mut self, container: &ContainerId, assigned: Duration) -> LeaseGuard {
        let length = self.leases.add(container, assigned).length;
        self.registered.insert(container.clone(), length);

        let watched = self
            .register
            .set_granted_at(self.leases.granted_at())
            .and_then(|()| self.register.set_length(container, length))
            .and_then(|()| self.ensure_watchdog());
        LeaseGuard {
            register: self.register.clone(),
            length,
            watched,
        }
    }

    /// Starts a watchdog unless one is running. Previous ones exit by themselves.
    fn ensure_watchdog(&mut self) -> io::Result<()> {
        self.previous
            .retain_mut(|it| matches!(it.try_wait(), Ok(None)));

        let Some(engine) = &self.engine else {
            return Ok(());
        };
        if let Some(watchdog) = &mut self.watchdog {
            match watchdog.try_wait()? {
                None => return Ok(()),
                Some(status) => {
                    tracing::warn!(%status, "the watchdog has exited; restarting it");
                }
            }
        }

        let mut program = child_process::command(process::SUBCOMMAND);
        program.arg(self.register.folder()).arg(engine);
        // The kernel closes this pipe when the agent exits. The watchdog waits for that.
        program.stdin(Stdio::piped()).stdout(Stdio::null());
        self.watchdog = Some(program.spawn()?);
        Ok(())
    }

    /// Unregisters the containers that have no lease any more. Stops the watchdog if none is left.
    pub(crate) fn retain(&mut self, worker: &Worker) {
        self.leases.drop_ended(worker);

        let unleased = self
            .registered
            .extract_if(.., |it, _| self.leases.of(it).is_none());
        for (container, _) in unleased {
            self.register.remove(&container);
        }

        if self.registered.is_empty()
            && let Some(mut watchdog) = self.watchdog.take()
        {
            drop(watchdog.stdin.take());
            self.previous.push(watchdog);
        }
    }

    /// Returns `None` if the container runs without a lease.
    pub(crate) fn state_of(&self, container: &ContainerId) -> Option<LeasedState> {
        if !self.registered.contains_key(container) {
            return None;
        }
        self.register.state_of(container)
    }
}

#[derive(Debug)]
pub(crate) struct LeaseGuard {
    register: Register,
    length: Duration,
    /// An error means that no watchdog supervises the container, so it must not start.
    watched: io::Result<()>,
}

impl LeaseGuard {
    /// Returns the grace period of a stop, which is never longer than the rest of the lease.
    pub(crate) fn grace(&self) -> Duration {
        let lease = self.lease();
        lease.grace().min(host::boot_time().until(lease.ends()))
    }

    /// Registers the container before it checks the lease: if the agent freezes in between, the
    /// watchdog already knows the container.
    pub(crate) async fn start(
        &self,
        id: &ContainerId,
        start: impl Future<Output = OperationResult<Health>>,
    ) -> OperationResult<Health> {
        let refused = |error: &io::Error| OperationFailure::Refused {
            detail: format!("the watchdog of its lease cannot supervise it: {error}"),
        };
        if let Err(error) = &self.watched {
            return Err(refused(error));
        }

        self.register
            .insert(id, LeasedState::Starting)
            .map_err(|error| refused(&error))?;
        if self.lease().status(host::boot_time()) != LeaseStatus::MayStart {
            return Err(OperationFailure::NoLease);
        }

        let health = start.await?;

        // This has no effect if the watchdog has killed the container in the meantime.
        self.register
            .transition(id, LeasedState::Starting, LeasedState::Running);
        Ok(health)
    }

    fn lease(&self) -> Lease {
        Lease {
            granted_at: self.register.granted_at(),
            length: self.length,
        }
    }
}
