//! Ends the watchdogs of a machine that has left its cluster.

use super::register::Register;
use super::{container_processes, folder, process};
use agent_core::container::ContainerId;
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use runtime::{files, threads::run_blocking};
use std::{fs, io, path::Path, time::Duration};

/// A watchdog without an agent reads its deadline once a second.
const EXIT_LIMIT: Duration = Duration::from_secs(5);
const CHECK_PERIOD: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchdogError {
    #[error(
        "the at-most-one watchdog (process {process}) still runs: it waits for Docker Engine to \
         remove a container"
    )]
    StillRuns { process: Pid },
    #[error("cannot remove the files of the at-most-one watchdog: {0}")]
    Files(#[from] io::Error),
}

/// Ends all leases, so that no at-most-one container runs beside its replacement, even if the
/// engine is down. Then removes the watchdogs' files. The agent must have stopped.
pub(crate) async fn end_all(run_dir: &Path) -> Result<(), WatchdogError> {
    let folder = folder(run_dir);
    let Some(memberships) = files::if_exists(fs::read_dir(&folder))? else {
        return Ok(());
    };

    for membership in memberships {
        end(&Register::at(membership?.path())).await?;
    }
    Ok(fs::remove_dir_all(folder)?)
}

async fn end(register: &Register) -> Result<(), WatchdogError> {
    register.set_granted_at(None)?;

    // The watchdog would do this too, but it may have been killed.
    let containers: Vec<ContainerId> = register.entries().into_keys().collect();
    run_blocking(|| container_processes::kill_all(&containers));

    let Some(process) = register.claimed_by() else {
        return Ok(());
    };
    let process = Pid::from_raw(process.cast_signed());
    let exit = async {
        while is_watchdog(process) {
            tokio::time::sleep(CHECK_PERIOD).await;
        }
    };
    if tokio::time::timeout(EXIT_LIMIT, exit).await.is_err() {
        return Err(WatchdogError::StillRuns { process });
    }

    // If this daemon has started the watchdog, a zombie would stay. Otherwise the call fails.
    run_blocking(|| waitpid(process, None)).ok();
    Ok(())
}

/// The ID may belong to another program by now. A process that exits has no arguments any more.
fn is_watchdog(process: Pid) -> bool {
    let arguments = fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap_or_default();
    arguments.split('\0').nth(1) == Some(process::SUBCOMMAND)
}
