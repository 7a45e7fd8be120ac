//! The life of the process: it gets its listening socket as standard input, as from inetd.

use crate::routes::ClusterHandler;
use crate::server;
use crate::settings::Settings;
use runtime::child_process;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixListener;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Once;

/// An internal subcommand, with the [`Settings`] as its argument.
const SUBCOMMAND: &str = "serve-docker-api";
/// A busy client must not take the processor from Raft and the heartbeats.
const NICENESS: i32 = 10;

/// Returns the command that serves the socket until it is idle. It prints a line when it refuses a
/// write, and nothing else.
pub fn command(settings: &Settings, listener: &UnixListener) -> io::Result<Command> {
    let mut command = child_process::command(SUBCOMMAND);
    command.arg(serde_json::to_string(settings)?);
    command.stdin(listener.as_fd().try_clone_to_owned()?);
    command.stdout(Stdio::piped());
    Ok(command)
}

pub(crate) fn report_refused_write() {
    static REPORTED: Once = Once::new();

    // This fails if the daemon has restarted. The next process reports to the new one.
    REPORTED.call_once(|| drop(writeln!(io::stdout())));
}

/// Serves a socket if the program was started for that. A program without a manager has no
/// `cluster`.
pub fn run_if_requested(cluster: Option<ClusterHandler>) -> Option<ExitCode> {
    let mut arguments = child_process::arguments(SUBCOMMAND)?;
    let settings = serde_json::from_str(arguments.next()?.to_str()?).ok()?;

    runtime::telemetry::init("info");
    if let Err(error) = run(settings, cluster) {
        tracing::error!(%error, "the Docker API has failed");
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

fn run(settings: Settings, cluster: Option<ClusterHandler>) -> io::Result<()> {
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    rustix::process::nice(NICENESS)?;
    runtime::oom_killer::prefer(std::process::id());

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let listener = tokio::net::UnixListener::from_std(listener)?;
        server::serve(&listener, settings, cluster).await
    })
}
