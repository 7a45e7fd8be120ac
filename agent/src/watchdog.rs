//! The at-most-one watchdog: a separate process that kills at-most-one containers when the node's
//! lease expires, even if the agent is frozen or has crashed. Agent and watchdog share a few files,
//! which list these containers and the deadline of the lease.

mod container_processes;
mod engine_api;
mod process;
mod register;
mod shutdown;

pub(crate) use process::run_if_requested;
pub(crate) use shutdown::{WatchdogError, end_all};

use crate::engine::{ContainerEngine, OperationResult, host};
use agent_core::container::{ContainerId, OperationFailure};
use agent_core::lease::{BootTime, GRACE, Lease, LeaseStatus};
use agent_core::{health::Health, leased_state::LeasedState};
use common::NodeId;
use register::Register;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{collections::BTreeSet, io, time::Duration};
use tokio::sync::watch;

/// Contains a register for each membership.
fn folder(run_dir: &Path) -> PathBuf {
    run_dir.join("fence")
}

pub(crate) struct WatchdogHandle {
    register: Register,
    registered: BTreeSet<ContainerId>,
    lease: watch::Sender<Lease>,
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
        let registered: BTreeSet<ContainerId> = register.entries().into_keys().collect();
        let lease_end = if registered.is_empty() {
            BootTime::default()
        } else {
            register.deadline()
        };
        let lease = watch::Sender::new(Lease::ending(lease_end));

        let mut handle = WatchdogHandle {
            register,
            registered,
            lease,
            engine,
            watchdog: None,
            previous: Vec::new(),
        };
        if !handle.registered.is_empty()
            && let Err(error) = handle.ensure_watchdog()
        {
            tracing::error!(%error, "cannot start the at-most-one watchdog");
        }
        handle
    }

    pub(crate) fn renew_lease(&mut self, heartbeat_sent: BootTime) {
        self.lease.send_modify(|it| it.renew(heartbeat_sent));
        if !self.registered.is_empty()
            && let Err(error) = self.write_deadline().and_then(|()| self.ensure_watchdog())
        {
            tracing::warn!(%error, "cannot pass the renewed lease to the watchdog");
        }
    }

    pub(crate) fn lease_status(&self) -> LeaseStatus {
        self.lease.borrow().lease_status(host::boot_time())
    }

    pub(crate) fn next_status_change_in(&self) -> Option<Duration> {
        self.lease.borrow().next_status_change_in(host::boot_time())
    }

    fn write_deadline(&self) -> io::Result<()> {
        self.register.set_deadline(self.lease.borrow().ends())
    }

    /// Makes sure that a watchdog runs. The agent calls this before the engine starts a container,
    /// or stops it because the lease expires soon.
    pub(crate) fn guard(&mut self, container: &ContainerId) -> LeaseGuard {
        self.registered.insert(container.clone());
        let watched = self.write_deadline().and_then(|()| self.ensure_watchdog());
        LeaseGuard {
            register: self.register.clone(),
            lease: self.lease.subscribe(),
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

        // This path works even if an upgrade has replaced the executable file.
        let mut program = Command::new("/proc/self/exe");
        program
            .arg(process::SUBCOMMAND)
            .arg(self.register.folder())
            .arg(engine);
        // The kernel closes this pipe when the agent exits. The watchdog waits for that.
        program.stdin(Stdio::piped()).stdout(Stdio::null());
        self.watchdog = Some(program.spawn()?);
        Ok(())
    }

    /// Unregisters the containers that cannot run any more. Stops the watchdog if none is left.
    pub(crate) fn retain(&mut self, may_run: impl Fn(&ContainerId) -> bool) {
        if self.registered.is_empty() {
            return;
        }

        let register = &self.register;
        self.registered.retain(|id| {
            let stays = may_run(id);
            if !stays {
                register.remove(id);
            }
            stays
        });

        if self.registered.is_empty()
            && let Some(mut watchdog) = self.watchdog.take()
        {
            drop(watchdog.stdin.take());
            self.previous.push(watchdog);
        }
    }

    /// Returns `None` if the container was started without a lease.
    pub(crate) fn state_of(&self, container: &ContainerId) -> Option<LeasedState> {
        if !self.registered.contains(container) {
            return None;
        }
        self.register.state_of(container)
    }
}

#[derive(Debug)]
pub(crate) struct LeaseGuard {
    register: Register,
    lease: watch::Receiver<Lease>,
    /// An error means that no watchdog supervises the container, so it must not start.
    watched: io::Result<()>,
}

impl LeaseGuard {
    /// Returns the grace period of a stop, which is never longer than the rest of the lease.
    pub(crate) fn grace(&self) -> Duration {
        let lease_left = host::boot_time().until(self.lease.borrow().ends());
        GRACE.min(lease_left)
    }

    /// Registers the container before it checks the lease: if the agent freezes in between, the
    /// watchdog already knows the container.
    pub(crate) async fn start<C: ContainerEngine>(
        &self,
        containers: &C,
        id: &ContainerId,
    ) -> OperationResult<Health> {
        let refused = |error: &io::Error| OperationFailure::Refused {
            detail: format!("the at-most-one watchdog cannot supervise it: {error}"),
        };
        if let Err(error) = &self.watched {
            return Err(refused(error));
        }

        self.register.insert(id).map_err(|error| refused(&error))?;
        if self.lease.borrow().lease_status(host::boot_time()) != LeaseStatus::MayStart {
            return Err(OperationFailure::NoLease);
        }

        let health = containers.start(id).await?;
        // This has no effect if the watchdog has killed the container in the meantime.
        self.register
            .transition(id, LeasedState::Starting, LeasedState::Running);
        Ok(health)
    }
}
