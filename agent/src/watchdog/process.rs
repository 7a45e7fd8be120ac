//! The watchdog process: kills each registered container when its lease expires. After its agent
//! has exited, it runs until no container is left or the next agent has started its own watchdog.

use super::container_processes::{self, Killed};
use super::engine_api;
use super::register::Register;
use crate::engine::host;
use agent_core::{
    container::ContainerId,
    lease::{BootTime, Lease},
    leased_state::LeasedState,
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use nix::{sys::signalfd::SignalFd, sys::time::TimeSpec};
use runtime::child_process;
use std::io::{self, Write as _};
use std::{
    collections::BTreeSet, os::fd::AsFd as _, path::PathBuf, process::ExitCode, time::Duration,
};

/// An internal subcommand: `PROGRAM fence DIRECTORY SOCKET`.
pub(super) const SUBCOMMAND: &str = "fence";
/// The pause while containers are still running that must not.
const KILL_RETRY: Duration = Duration::from_millis(150);
/// The pause while the lease is expired and nothing is running. It is also how soon a watchdog
/// without an agent notices that a newer one has taken over.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// A container may be registered at any time, but it starts only with more of its lease left.
const SLEEP_MAX: Duration = Duration::from_secs(4);

/// Runs the watchdog if the program was started as one.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    let mut arguments = child_process::arguments(SUBCOMMAND)?;
    let folder = PathBuf::from(arguments.next()?);
    let socket = PathBuf::from(arguments.next()?);

    let watched = Watchdog::begin(Register::at(folder), socket).and_then(Watchdog::run);
    match watched {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(error) => {
            log(&format!("the watchdog has failed: {error}"));
            Some(ExitCode::FAILURE)
        }
    }
}

struct Watchdog {
    register: Register,
    socket: PathBuf,
    /// Signals to terminate, from a shutdown or a user. The watchdog kills its containers first.
    signals: SignalFd,
    timer: TimerFd,
    /// Containers that were about to start and have been removed from the engine.
    removed: BTreeSet<ContainerId>,
    has_logged_failure: bool,
    has_agent: bool,
    is_terminating: bool,
}

impl Watchdog {
    fn begin(register: Register, socket: PathBuf) -> io::Result<Watchdog> {
        // A session of its own, so that the watchdog survives its agent. This fails only if the
        // process is already a session leader.
        nix::unistd::setsid().ok();

        let mut mask = SigSet::empty();
        for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
            mask.add(signal);
        }
        mask.thread_block()?;
        let signals = SignalFd::new(&mask)?;

        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC)?;
        register.claim(std::process::id())?;
        Ok(Watchdog {
            register,
            socket,
            signals,
            timer,
            removed: BTreeSet::new(),
            has_logged_failure: false,
            has_agent: true,
            is_terminating: false,
        })
    }

    fn run(mut self) -> io::Result<()> {
        loop {
            // Exit only after a newer watchdog has taken over. Two at the same time do no harm.
            if !self.has_agent && self.register.claimed_by() != Some(std::process::id()) {
                return Ok(());
            }
            let now = host::boot_time();
            let (expired, next_end) = self.check_leases(now);
            let is_left = !expired.is_empty() && self.kill_all(&expired);

            let is_done = !is_left && next_end.is_none();
            if is_done && (!self.has_agent || self.is_terminating) {
                return Ok(());
            }

            let pause = if is_left {
                KILL_RETRY
            } else if self.has_agent && expired.is_empty() {
                SLEEP_MAX
            } else {
                CHECK_PERIOD
            };
            self.sleep_until(next_end.into_iter().fold(now + pause, BootTime::min))?;
        }
    }

    /// Returns the containers that must not run, and when the first lease of the others ends.
    fn check_leases(&self, now: BootTime) -> (BTreeSet<ContainerId>, Option<BootTime>) {
        // The agent writes these in the other order, so a new length never meets an old grant.
        let lengths = self.register.lengths();
        let granted_at = self.register.granted_at();

        let mut expired = BTreeSet::new();
        let mut ends = Vec::new();
        for (container, length) in lengths {
            let lease = Lease { granted_at, length };
            if self.is_terminating || lease.ends() <= now {
                expired.insert(container);
            } else {
                ends.push(lease.ends());
            }
        }
        (expired, ends.into_iter().min())
    }

    /// Sleeps until the given time, the exit of the agent, or a signal to terminate.
    fn sleep_until(&mut self, at: BootTime) -> io::Result<()> {
        let at = TimeSpec::from_duration(Duration::from_nanos(at.0.max(1)));
        self.timer.set(
            Expiration::OneShot(at),
            TimerSetTimeFlags::TFD_TIMER_ABSTIME,
        )?;

        let stdin = io::stdin();
        let mut files = [
            PollFd::new(self.timer.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(stdin.as_fd(), PollFlags::empty()),
        ];
        // The pipe of an agent that has exited would always wake up the watchdog.
        let watched = if self.has_agent {
            &mut files[..]
        } else {
            &mut files[..2]
        };
        match poll(watched, PollTimeout::NONE) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }

        let [_, is_signalled, is_agent_gone] = files.map(|it| it.any() == Some(true));
        if is_signalled {
            self.signals.read_signal()?;
            self.is_terminating = true;
        }
        self.has_agent &= !is_agent_gone;
        Ok(())
    }

    /// Returns whether some of the containers may still be running.
    fn kill_all(&mut self, expired: &BTreeSet<ContainerId>) -> bool {
        let mut entries: Vec<(ContainerId, LeasedState)> =
            self.register.entries().into_iter().collect();
        entries.retain(|(id, _)| expired.contains(id));

        for (id, state) in &mut entries {
            // Record the reason before the kill, so that the agent can report it.
            let killed_state = match state {
                LeasedState::Starting => LeasedState::StartPrevented,
                LeasedState::Running => LeasedState::KilledByWatchdog,
                LeasedState::KilledByWatchdog | LeasedState::StartPrevented => continue,
            };
            if self.register.transition(id, *state, killed_state) {
                log(&format!("killing {id}: the node's lease has expired"));
                *state = killed_state;
            }
        }

        let ids: Vec<ContainerId> = entries.iter().map(|(id, _)| id.clone()).collect();
        let killed = container_processes::kill_all(&ids);

        let mut is_left = false;
        for ((id, state), killed) in entries.into_iter().zip(killed) {
            is_left |= self.kill(&id, state, killed);
        }
        is_left
    }

    /// Asks the engine where signals are not enough. Returns whether the container may still run.
    fn kill(&mut self, id: &ContainerId, state: LeasedState, killed: Killed) -> bool {
        let requested = match (state, killed) {
            (LeasedState::Starting | LeasedState::StartPrevented, _)
                if !self.removed.contains(id) =>
            {
                engine_api::remove(&self.socket, id).map(|()| {
                    self.removed.insert(id.clone());
                })
            }
            (_, Killed::Forbidden) => {
                self.log_first_failure(
                    "no permission to kill its processes; asking the engine to do it",
                );
                engine_api::kill(&self.socket, id)
            }
            // The agent has changed the state in the meantime: check again at once.
            (LeasedState::Starting | LeasedState::Running, _) | (_, Killed::Signalled) => {
                return true;
            }
            (LeasedState::KilledByWatchdog | LeasedState::StartPrevented, Killed::Gone) => {
                return false;
            }
        };

        if let Err(error) = &requested {
            self.log_first_failure(&format!("cannot kill {id}: {error}"));
        }
        requested.is_err() || killed == Killed::Signalled
    }

    /// Logs the first failure only: the watchdog retries all the time and would fill the journal.
    fn log_first_failure(&mut self, message: &str) {
        if !self.has_logged_failure {
            self.has_logged_failure = true;
            log(message);
        }
    }
}

/// Writes to standard error, which ends up in the agent's journal.
fn log(message: &str) {
    drop(writeln!(io::stderr(), "watchdog: {message}"));
}
