//! `skep daemon`: starts all parts of a full node and stops them in order. `skep purge` starts them
//! for the last time.

use crate::data_dir::DataDir;
use crate::full_node::FullNode;
use agent::engine::ContainerEngine;
use agent::node::{NodeEnvironment, NodeOptions, ShutdownReason};
use command_line::DaemonOptions;
use manager::grpc;
use manager::grpc::local_role::LocalRole;
use manager::raft::SnapshotThreshold;
use runtime::supervisor::Scope;
use std::path::Path;
use tokio::sync::watch;

pub async fn run(options: DaemonOptions) -> anyhow::Result<()> {
    runtime::telemetry::init(&format!("{},{}", options.log, manager::raft::LOG_FILTER));
    let environment =
        agent::node::daemon::environment(options.docker.clone(), options.run_dir.clone());
    Box::pin(serve(
        options,
        environment,
        watch::Sender::default(),
        SnapshotThreshold::default(),
    ))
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
    Box::pin(agent::node::purge::run(&options, node, full_node)).await
}

/// Runs a full node with the given container engine and shutdown signal. `local_role` publishes
/// the node's current role.
pub async fn serve<E, C, S>(
    options: DaemonOptions,
    environment: NodeEnvironment<E, S>,
    local_role: watch::Sender<LocalRole>,
    snapshot_threshold: SnapshotThreshold,
) -> anyhow::Result<()>
where
    E: Fn() -> C + Send + Sync + 'static,
    C: ContainerEngine,
    S: Future<Output = ShutdownReason> + Send + 'static,
{
    let roles = local_role.subscribe();
    let data = DataDir::lock(&options.data_dir)?;
    let node = NodeOptions::new(&options, data.keys.clone());
    let full_node = FullNode::new(
        &options,
        data,
        local_role,
        node.unresponsive_peers.clone(),
        snapshot_threshold,
    );

    let metrics_addr = options.metrics_addr;
    let usage = node.usage.clone();
    let serve_socket = move |scope: &Scope, socket: &Path, routes| {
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
    };

    let daemon = agent::node::daemon::run(node, environment, full_node, serve_socket);
    Box::pin(daemon).await
}
