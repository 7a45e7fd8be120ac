//! Starts all parts of a manager. They run for as long as this node has the manager role.

use crate::cluster::ClusterHandle;
use crate::features::git::GitPaths;
use crate::features::{background, images};
use crate::grpc::DashboardAccess;
use crate::grpc::local_role::{Backend, LocalRole};
use crate::raft::{Parts, RaftNodeError, Start};
use futures_util::future::BoxFuture;
use runtime::lego::Lego;
use runtime::supervisor::Scope;

/// A running manager. It exists for as long as this node has that role.
#[derive(Debug, Clone)]
pub struct Manager {
    backend: Backend,
}

impl Manager {
    /// A new manager asks the `bootstrap_managers` to add it to Raft.
    ///
    /// The future is boxed so that Raft and the features are compiled here, and not by the caller.
    pub fn start(
        scope: &Scope,
        parts: Parts,
        start: Start,
        bootstrap_managers: Vec<String>,
        git_paths: GitPaths,
        lego: Lego,
    ) -> BoxFuture<'_, Result<Manager, RaftNodeError>> {
        Box::pin(async move {
            let cluster = ClusterHandle::start(scope, parts, start, bootstrap_managers).await?;

            cluster.spawn_while_leading("background work", move |cluster, leader| {
                background::run(cluster, leader, git_paths.clone(), lego.clone())
            });

            let backend = Backend {
                cluster,
                image_pulls: images::search::SharedPulls::default(),
            };
            Ok(Manager { backend })
        })
    }

    pub fn cluster(&self) -> &ClusterHandle {
        &self.backend.cluster
    }

    /// Returns the role with which the gRPC services pass their calls to this manager.
    pub fn local_role(&self) -> LocalRole {
        LocalRole::Manager(Box::new(self.backend.clone()))
    }

    pub fn dashboard_access(&self) -> DashboardAccess {
        DashboardAccess::new(self.backend.clone())
    }

    pub async fn stop(&self) {
        self.cluster().raft_node().shut_down().await;
    }
}
