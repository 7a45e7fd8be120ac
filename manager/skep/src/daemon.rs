//! `skep daemon`: starts all parts of a full node and stops them in order. `skep purge` starts them
//! for the last time.

use crate::data_dir::DataDir;
use crate::full_node::FullNode;
use agent::node::daemon::SocketServer;
use agent::node::{NodeEnvironment, NodeOptions};
use agent::usage::Usage;
use command_line::DaemonOptions;
use manager::grpc;
use manager::grpc::local_role::LocalRole;
use manager::raft::SnapshotThreshold;
use std::net::SocketAddr;
use tokio::sync::watch;

pub async fn run(options: DaemonOptions) -> anyhow::Result<()> {
    runtime::telemetry::init(&format!("{},{}", options.log, manager::raft::LOG_FILTER));
    let environment =
        agent::node::daemon::environment(options.docker.clone(), options.run_dir.clone());
    let local_role = watch::Sender::default();

    serve(
        options,
        environment,
        local_role,
        SnapshotThreshold::default(),
    )
    .await
}

pub async fn purge(options: DaemonOptions) -> anyhow::Result<()> {
    agent::node::purge::check(&options).await?;

    let data = DataDir::lock(&options.data_dir)?;
    let node = NodeOptions::new(&options, data.keys.clone());
    let local_role = watch::Sender::default();
    let full_node = FullNode::new(
        &options,
        data,
        local_role,
        node.unresponsive_peers.clone(),
        SnapshotThreshold::default(),
    );
    agent::node::purge::run(&options, node, Box::new(full_node)).await
}

/// Runs a full node with the given container engine and shutdown signal. `local_role` publishes
/// the node's current role.
pub async fn serve(
    options: DaemonOptions,
    environment: NodeEnvironment,
    local_role: watch::Sender<LocalRole>,
    snapshot_threshold: SnapshotThreshold,
) -> anyhow::Result<()> {
    let data = DataDir::lock(&options.data_dir)?;
    let node = NodeOptions::new(&options, data.keys.clone());
    let socket_server = socket_server(
        local_role.subscribe(),
        options.metrics_addr,
        node.usage.clone(),
    );
    let full_node = FullNode::new(
        &options,
        data,
        local_role,
        node.unresponsive_peers.clone(),
        snapshot_threshold,
    );

    agent::node::daemon::run(node, environment, Box::new(full_node), socket_server).await
}

/// Adds the API for users to the local socket, and the manager's metrics to the node's.
fn socket_server(
    roles: watch::Receiver<LocalRole>,
    metrics_addr: Option<SocketAddr>,
    usage: Usage,
) -> SocketServer {
    Box::new(move |scope, socket, routes| {
        let routes = grpc::user_routes(routes, roles.clone());
        agent::node::local::serve(scope, socket, routes, grpc::middleware(roles.clone()))?;
        agent::usage::metrics::serve(scope, metrics_addr, usage, move || {
            let role = roles.borrow().clone();
            async move {
                let LocalRole::Manager(backend) = role else {
                    return Default::default();
                };
                manager::features::metrics::collect(&backend.cluster).await
            }
        })
    })
}
