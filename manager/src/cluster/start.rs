//! Starts Raft, the leader loop, and the tasks that keep Raft's membership up to date.

use super::handle::ClusterHandle;
use super::node_streams::NodeStreams;
use super::{leadership, voters};
use crate::raft::{Parts, RaftNode, RaftNodeError, Start};
use common::IdGen;
use runtime::supervisor::{OnFailure, Scope};

impl ClusterHandle {
    pub(crate) async fn start(
        scope: &Scope,
        parts: Parts,
        start: Start,
        bootstrap_managers: Vec<String>,
    ) -> Result<ClusterHandle, RaftNodeError> {
        let node = parts.id.node;
        let start_address = parts.address;
        let raft_node = RaftNode::start(scope, parts, start).await?;

        let ids = IdGen::from_seed(runtime::clock::seed());
        let leader = leadership::start(scope, raft_node.clone(), node, ids);

        let channels = raft_node.channels.clone();
        let search = channels.find_moved_managers(bootstrap_managers.clone());
        scope.spawn_until_cancelled("search for managers", OnFailure::Log, search);

        let cluster = ClusterHandle {
            node,
            start_address,
            streams: NodeStreams::new(raft_node.feed.states()),
            raft_node,
            leader,
            scope: scope.clone(),
            author: String::new(),
        };

        let reconciliation = voters::reconcile(cluster.clone());
        scope.spawn_until_cancelled("voters", OnFailure::StopScope, reconciliation);

        let registration = voters::register_as_learner(cluster.clone(), bootstrap_managers);
        scope.spawn_until_cancelled("learner registration", OnFailure::StopScope, registration);

        Ok(cluster)
    }
}
