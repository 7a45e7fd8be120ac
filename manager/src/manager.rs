//! Starts all parts of a manager. They run for as long as this node has the manager role.

use crate::cluster::ClusterHandle;
use crate::features::git::{self, GitPaths};
use crate::features::measurements::{self, KeptMeasurements};
use crate::features::{
    alerts, backups, compose_takeovers, domains, floating_addresses, images, split_brain, stacks,
    thefts,
};
use crate::grpc::DashboardAccess;
use crate::grpc::local_role::{Backend, LocalRole};
use crate::raft::{Parts, RaftNodeError, Start};
use futures_util::future::BoxFuture;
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
    ) -> BoxFuture<'_, Result<Manager, RaftNodeError>> {
        Box::pin(Manager::start_parts(
            scope,
            parts,
            start,
            bootstrap_managers,
        ))
    }

    async fn start_parts(
        scope: &Scope,
        parts: Parts,
        start: Start,
        bootstrap_managers: Vec<String>,
    ) -> Result<Manager, RaftNodeError> {
        let cluster = ClusterHandle::start(scope, parts, start, bootstrap_managers).await?;

        cluster.spawn_while_leading("deployments", |cluster, _| stacks::run(cluster));
        cluster.spawn_while_leading("takeovers", |cluster, _| compose_takeovers::run(cluster));
        cluster.spawn_while_leading("image copies", images::copies::run);
        cluster.spawn_while_leading("backups", |cluster, _| backups::run(cluster));
        cluster.spawn_while_leading("domains", |cluster, _| domains::run(cluster));
        cluster.spawn_while_leading("thefts", |cluster, _| thefts::run(cluster));
        cluster.spawn_while_leading("floating addresses", floating_addresses::run);
        cluster.spawn_while_leading("split brain", split_brain::run);
        cluster.spawn_while_leading("alerts", alerts::run);

        let kept_measurements = KeptMeasurements::default();
        let kept = kept_measurements.clone();
        cluster.spawn_while_leading("measurements", move |cluster, _| {
            measurements::run(cluster, kept.clone())
        });

        let backend = Backend {
            cluster,
            kept_measurements,
            image_pulls: images::search::SharedPulls::default(),
        };
        Ok(Manager { backend })
    }

    /// Lets this manager deploy the commits of followed repositories whenever it leads.
    pub fn follow_repositories(&self, paths: GitPaths) {
        let run = move |cluster, _| git::run(cluster, paths.clone());
        self.cluster().spawn_while_leading("git", run);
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
