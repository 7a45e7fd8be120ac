//! An offline node asks the others for their tasks, to learn whether its data has moved.

use super::store::Snapshot;
use crate::transfer::{Peers, REQUEST_BYTES_MAX};
use common::NodeId;
use common::task::assignment::SlotTask;
use proto::v1;
use proto::v1::task_list_client::TaskListClient;
use proto::v1::task_list_server::{TaskList, TaskListServer};
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// When the managers of a large cluster fail, not every node may call every other one at once.
pub(super) const NODES_AT_ONCE_MAX: usize = 8;
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct Service {
    peers: Peers,
    snapshot: watch::Receiver<Snapshot>,
}

pub(super) fn service(
    peers: Peers,
    snapshot: watch::Receiver<Snapshot>,
) -> TaskListServer<Service> {
    TaskListServer::new(Service { peers, snapshot }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl TaskList for Service {
    async fn list(&self, request: Request<v1::Empty>) -> Result<Response<v1::SlotTasks>, Status> {
        if self.peers.member(&request).is_none() {
            return Err(Status::permission_denied(
                "only nodes of the cluster may ask this",
            ));
        }

        let snapshot = self.snapshot.borrow();
        let assignments = snapshot.tasks.assignments.iter();
        let tasks = assignments
            .map(|it| v1::SlotTask::from(&it.slot_task()))
            .collect();
        Ok(Response::new(v1::SlotTasks { tasks }))
    }
}

/// Returns no tasks if the node does not answer, which is common after a blackout.
pub(super) async fn ask(peers: Peers, node: NodeId) -> Vec<SlotTask> {
    let call = async {
        let address = peers.address_of(node)?;
        let channel = peers.connect(node, &address).await.ok()?;
        TaskListClient::new(channel).list(v1::Empty {}).await.ok()
    };
    let Ok(Some(response)) = tokio::time::timeout(ANSWER_LIMIT, Box::pin(call)).await else {
        return Vec::new();
    };

    let tasks = response.into_inner().tasks.into_iter();
    tasks.filter_map(|it| it.try_into().ok()).collect()
}
