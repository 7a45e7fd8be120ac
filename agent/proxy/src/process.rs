//! The life of the proxy's process: it gets its sockets as root, gives up root, and serves until
//! the agent stops it or a newer proxy takes the sockets.

mod listeners;

use crate::control::{self, Identity, Instruction, Link, Started};
use crate::limits::Limits;
use crate::server::Server;
use common::network::proxies;
use listeners::Listeners;
use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use runtime::child_process;
use runtime::supervisor::Scope;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::time::timeout;

/// An internal subcommand, with the run directory and the two ports as its arguments.
const SUBCOMMAND: &str = "serve-domains";
/// A proxy that has stopped serves its remaining connections for so long.
const DRAIN_LIMIT: Duration = Duration::from_secs(3_600);
/// An agent that reads no reports loses its link, so that it cannot block the next caller.
const REPORT_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("other programs use the ports {0:?}")]
    PortsInUse(Vec<u16>),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What needs root.
struct Sockets {
    identity: Identity,
    limits: Limits,
    listeners: Listeners,
    control: StdUnixListener,
}

/// The process that is connected to the control socket: an agent, or a newer proxy.
struct Caller {
    link: Link,
    /// Only the caller that has sent the table expects more than its answers.
    wants_reports: bool,
}

enum ControlEvent {
    Instruction(Instruction),
    NewCaller(Caller),
    CallerLost,
}

/// Returns the command that starts a proxy. It writes [`Started`] to its standard output.
pub fn command(run_dir: &Path, ports: [u16; 2]) -> Command {
    let mut command = child_process::command(SUBCOMMAND);
    command.arg(run_dir);
    command.args(ports.map(|it| it.to_string()));

    // The daemon's allocator gives large buffers back at once. A proxy needs them repeatedly.
    command.env_remove("GLIBC_TUNABLES");
    command
}

/// Runs the proxy if the program was started as it.
pub fn run_if_requested() -> Option<ExitCode> {
    let mut arguments = child_process::arguments(SUBCOMMAND)?;
    let run_dir = PathBuf::from(arguments.next()?);
    let mut port = || arguments.next()?.to_str()?.parse().ok();
    let ports = [port()?, port()?];

    runtime::telemetry::init("info");
    let opened = open(&run_dir, ports);
    report(match &opened {
        Ok(_) => Started::Ready,
        Err(StartError::PortsInUse(ports)) => Started::PortsInUse(ports.clone()),
        Err(StartError::Io(error)) => Started::Failed(error.to_string()),
    });

    let Ok(sockets) = opened else {
        return Some(ExitCode::FAILURE);
    };
    if let Err(error) = run(sockets) {
        tracing::error!(%error, "the proxy has failed");
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

fn report(started: Started) {
    // The agent may have ended. The next one finds the socket.
    drop(child_process::json_line(&started).and_then(|it| io::stdout().write_all(&it)));
}

fn open(run_dir: &Path, ports: [u16; 2]) -> Result<Sockets, StartError> {
    let identity = Identity::of_this_program(ports)?;
    let limits = Limits::for_machine(runtime::memory::total_bytes()?);
    let path = control::socket_path(run_dir);

    // A caller can redirect all sites, so the socket gets its name only after its mode.
    let temporary = path.with_extension("new");
    runtime::files::if_exists(fs::remove_file(&temporary))?;
    let control = StdUnixListener::bind(&temporary)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o600))?;
    control.set_nonblocking(true)?;

    let listeners =
        Listeners::open(&path, ports).inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    fs::rename(temporary, path)?;

    give_up_privileges(limits)?;
    Ok(Sockets {
        identity,
        limits,
        listeners,
        control,
    })
}

fn give_up_privileges(limits: Limits) -> io::Result<()> {
    let limit = |it| Rlimit {
        current: it,
        maximum: it,
    };
    setrlimit(Resource::Nofile, limit(getrlimit(Resource::Nofile).maximum))?;
    setrlimit(Resource::Data, limit(Some(limits.process_bytes)))?;
    std::env::set_current_dir("/")?;

    if Uid::effective().is_root() {
        setgroups(&[])?;
        setgid(Gid::from_raw(proxies::USER_ID))?;
        setuid(Uid::from_raw(proxies::USER_ID))?;
    }
    Ok(())
}

/// One thread needs the least memory and the least time per request, and leaves the other cores to
/// the applications.
fn run(sockets: Sockets) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    runtime.block_on(async {
        let server = Server::new(&Scope::root("proxy"), sockets.limits);
        follow_instructions(sockets, &server).await?;

        drop(timeout(DRAIN_LIMIT, server.drain()).await);
        Ok(())
    })
}

/// Returns when the proxy must stop.
async fn follow_instructions(sockets: Sockets, server: &Server) -> io::Result<()> {
    let Sockets {
        identity,
        listeners,
        control,
        ..
    } = sockets;
    let control = UnixListener::from_std(control)?;
    let mut current = None;
    let mut is_accepting = false;

    loop {
        let Some(caller) = &mut current else {
            current = accept(&control).await;
            continue;
        };
        let instruction = match next_event(caller, &control, server).await {
            ControlEvent::Instruction(instruction) => instruction,
            ControlEvent::NewCaller(next) => {
                current = Some(next);
                continue;
            }
            ControlEvent::CallerLost => {
                current = None;
                continue;
            }
        };

        match instruction {
            Instruction::Identify => drop(caller.link.send(&identity).await),
            Instruction::Table(table) => {
                server.set_table(table);
                caller.wants_reports = true;

                // Until now, the kernel has queued the connections.
                if !std::mem::replace(&mut is_accepting, true) {
                    server.accept(listeners.http.try_clone()?, listeners.https.try_clone()?)?;
                }
            }
            Instruction::Ping => {
                let answer = control::Report::default();
                drop(timeout(REPORT_LIMIT, caller.link.send(&answer)).await);
            }
            Instruction::Release(address) => server.release(address),
            Instruction::HandOver => match listeners.send(caller.link.stream()) {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%error, "cannot hand the ports over to a new proxy"),
            },
            Instruction::Stop => return Ok(()),
        }
    }
}

async fn accept(control: &UnixListener) -> Option<Caller> {
    let (stream, _) = control.accept().await.ok()?;
    Some(Caller {
        link: Link::new(stream),
        wants_reports: false,
    })
}

/// Sends the reports to the caller until something else happens.
async fn next_event(caller: &mut Caller, control: &UnixListener, server: &Server) -> ControlEvent {
    loop {
        let report = tokio::select! {
            // The instructions of the previous caller come first.
            biased;
            received = caller.link.receive() => {
                return received.map_or(ControlEvent::CallerLost, ControlEvent::Instruction);
            }
            accepted = accept(control) => {
                return accepted.map_or(ControlEvent::CallerLost, ControlEvent::NewCaller);
            }
            report = server.next_report(), if caller.wants_reports => report,
        };

        let sent = timeout(REPORT_LIMIT, caller.link.send(&report)).await;
        if !matches!(sent, Ok(Ok(()))) {
            return ControlEvent::CallerLost;
        }
    }
}
