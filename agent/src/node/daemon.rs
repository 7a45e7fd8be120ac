//! The daemon: opens the node, serves the local socket, and stops everything in order.

use crate::docker_sockets;
use crate::engine::docker::Docker;
use crate::node::manager_lifecycle::ManagerLifecycle;
use crate::node::{LocalNode, NodeEnvironment, NodeOptions, docker_engine, local, shutdown_signal};
use futures_util::future::BoxFuture;
use runtime::supervisor::{OnFailure, Scope};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

const COMMANDS_MAX: usize = 16;
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Serves the local socket with the given routes, to which a full node adds the API for users.
pub type SocketServer = Box<dyn FnOnce(&Scope, &Path, Routes) -> anyhow::Result<()> + Send>;

/// The environment of a real daemon: Docker Engine, and shutdown by signals.
pub fn environment(docker: String, run_dir: PathBuf) -> NodeEnvironment {
    NodeEnvironment {
        engine: docker_engine(docker),
        shutdown: Box::pin(shutdown_signal::wait(run_dir)),
    }
}

/// Runs the node until it shuts down or fails.
///
/// The future is boxed so that the node is compiled here, once. An `async fn` is compiled by each
/// crate that awaits it, along with everything that it awaits.
pub fn run(
    options: NodeOptions,
    environment: NodeEnvironment,
    managers: Box<dyn ManagerLifecycle>,
    socket_server: SocketServer,
) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_node(options, environment, managers, socket_server))
}

async fn run_node(
    options: NodeOptions,
    environment: NodeEnvironment,
    managers: Box<dyn ManagerLifecycle>,
    socket_server: SocketServer,
) -> anyhow::Result<()> {
    let root = Scope::root("daemon");
    for directory in [&options.data_dir, &options.run_dir] {
        std::fs::create_dir_all(directory)
            .map_err(|error| anyhow::anyhow!("cannot create {}: {error}", directory.display()))?;
    }

    let (commands, received) = mpsc::channel(COMMANDS_MAX);
    // This comes first: a second daemon on the same socket must fail before it changes anything.
    let socket = options.socket.clone();
    socket_server(&root, &socket, local::routes(commands))?;

    let NodeEnvironment { engine, shutdown } = environment;
    if let Some(docker) = engine().docker() {
        serve_docker_api(&root, &options, docker);
    }
    let mut node = LocalNode::new(&root, options, engine, managers);
    node.resume().await?;
    tracing::info!(socket = %socket.display(), "ready");

    let node_scope = root.child("node");
    let ended = CancellationToken::new();
    let has_ended = ended.clone();
    node_scope.spawn("node", OnFailure::StopScope, async move {
        node.run(received, shutdown).await;
        ended.cancel();
        Ok::<(), !>(())
    });

    let failed = tokio::select! {
        () = has_ended.cancelled() => None,
        failed = root.failed() => Some(failed),
        failed = node_scope.failed() => Some(failed),
    };
    let stopped = root.stop(STOP_GRACE).await;
    match failed {
        Some(failed) => Err(anyhow::anyhow!("{failed}")),
        None => stopped.map_err(|failed| anyhow::anyhow!("{failed}")),
    }
}

/// It also answers outside a cluster, so that `docker swarm init` can name the command to use.
fn serve_docker_api(scope: &Scope, options: &NodeOptions, docker: &Docker) {
    let settings = docker_socket::Settings {
        engine: docker.socket().to_owned(),
        daemon: options.socket.clone(),
        task: None,
    };

    let share = local::share_with_group;
    if let Err(error) = docker_sockets::serve_users(scope, &options.run_dir, settings, share) {
        tracing::warn!(%error, "cannot create the socket for Docker's API");
    }
}

/// Serves the socket of a worker, without the API for users: only managers have that.
pub fn worker_socket(scope: &Scope, socket: &Path, routes: Routes) -> anyhow::Result<()> {
    let no_middleware = tower::layer::util::Identity::new();
    local::serve(scope, socket, routes, no_middleware)?;
    Ok(())
}
