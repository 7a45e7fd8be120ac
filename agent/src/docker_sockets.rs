//! The sockets with Docker's API: one for the users of the node, and one for each task that mounts
//! `/var/run/docker.sock`.
//!
//! The daemon only listens. When a client connects, it starts a process for that socket (see the
//! crate `docker-socket`), and listens again once that has ended. So an unused socket costs
//! nothing, and a busy one neither the daemon's time nor that of other sockets.

mod of_tasks;
pub(crate) mod read_only_check;

pub(crate) use of_tasks::{TaskSockets, erase_all};

use docker_socket::Settings;
use runtime::supervisor::{OnFailure, Scope};
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt as _, Interest};

/// A process that fails at once must not keep a core busy.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const NODE_SOCKET: &str = "docker.sock";

/// Serves the socket for the users of the node. `share` gives them access to it.
pub(crate) fn serve_users(
    scope: &Scope,
    run_dir: &Path,
    settings: Settings,
    share: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let path = run_dir.join(NODE_SOCKET);
    if path.canonicalize().ok() == settings.engine.canonicalize().ok() && path.exists() {
        return Err(io::Error::other("it is the socket of Docker Engine"));
    }

    let listener = bind(&path, share)?;
    let serving = serve(listener, settings, || {});
    scope.spawn_until_cancelled("docker socket", OnFailure::Log, serving);
    Ok(())
}

/// Erases the socket for the users of the node, after the daemon has ended. A socket that accepts
/// connections stays: if the run directory is `/run`, it is that of Docker Engine.
pub(crate) fn erase_socket_for_users(run_dir: &Path) -> io::Result<()> {
    let path = run_dir.join(NODE_SOCKET);

    match UnixStream::connect(&path) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            runtime::files::erase(&path)
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The socket gets its name only after its permissions, and replaces an old one without a gap.
fn bind(path: &Path, share: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<UnixListener> {
    let temporary = path.with_extension("new");
    runtime::files::if_exists(fs::remove_file(&temporary))?;

    let listener = UnixListener::bind(&temporary)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o600))?;
    share(&temporary)?;

    fs::rename(temporary, path)?;
    Ok(listener)
}

async fn serve(listener: UnixListener, settings: Settings, on_refused_write: impl Fn()) {
    loop {
        if let Err(error) = serve_next_clients(&listener, &settings, &on_refused_write).await {
            tracing::warn!(%error, "cannot serve the Docker API; trying again");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

async fn serve_next_clients(
    listener: &UnixListener,
    settings: &Settings,
    on_refused_write: impl Fn(),
) -> io::Result<()> {
    // The registration ends here, so that further clients do not wake the daemon.
    #[expect(deprecated, reason = "its replacement is an unsafe function")]
    let registration = AsyncFd::with_interest(listener.as_fd(), Interest::READABLE)?;
    registration.readable().await?.retain_ready();
    drop(registration);

    // The process outlives a restart of the daemon, so that a `docker exec` goes on.
    let command = docker_socket::process::command(settings, listener)?;
    let mut process = tokio::process::Command::from(command)
        .process_group(0)
        .spawn()?;

    if let Some(output) = &mut process.stdout
        && output.read_u8().await.is_ok()
    {
        on_refused_write();
    }

    let status = process.wait().await?;
    if !status.success() {
        return Err(io::Error::other(format!(
            "its process has failed: {status}"
        )));
    }
    Ok(())
}
