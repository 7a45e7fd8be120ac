//! `skep exec`, `run`, `cp` and `forward`: relays frames between the client and a task's node.

use crate::cluster::node_streams::{NodeStream, NodeStreamError, ToNode};
use crate::grpc::Reply;
use crate::manager::Manager;
use crate::raft::ProposeError;
use common::{NodeId, TaskId};
use manager_core::state::lookup;
use proto::v1::task_frame::Of;
use proto::v1::task_request::Target;
use proto::v1::{self, frame, open_stream::Request};
use runtime::supervisor::OnFailure;
use std::convert::Infallible;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Frames queued for the client. If the queue is full, the node waits.
const FRAMES_MAX: usize = 2;

pub(crate) type TaskFrames = ReceiverStream<Reply<v1::TaskFrame>>;

pub(crate) async fn open(
    manager: Manager,
    mut from_client: Streaming<v1::TaskFrame>,
) -> Reply<TaskFrames> {
    let Some(Of::Request(request)) = from_client.message().await?.and_then(|it| it.of) else {
        return Err(Status::invalid_argument(
            "the stream must begin with a request",
        ));
    };
    let node = match &request.target {
        Some(Target::Task(id)) => manager
            .state()
            .task(TaskId(*id))
            .and_then(|it| it.placement.node()),
        Some(Target::Volume(volume)) => Some(NodeId(volume.node)),
        None => None,
    };
    let node = node.ok_or_else(|| Status::not_found("the task is not on any node"))?;
    let name = lookup::node_name(&manager.state(), node);
    let failed = move |error| match error {
        NodeStreamError::Failed(reason) => Status::failed_precondition(reason),
        error => Status::unavailable(format!("{name}: {error}")),
    };
    let stream = manager
        .streams
        .open(node, Request::AccessTask(request))
        .await
        .map_err(&failed)?;
    let (to_client, frames) = mpsc::channel(FRAMES_MAX);
    manager
        .scope
        .clone()
        .spawn("task access", OnFailure::Log, async move {
            let to_node = stream.to_node.clone();
            let result = tokio::select! {
                result = relay_output(stream, &to_client) => result.map_err(failed),
                () = relay_input(from_client, to_node) => Ok(()),
                () = to_client.closed() => Ok(()),
                () = manager.without_leadership() => Err(ProposeError::NotLeader.into()),
            };
            if let Err(status) = result {
                // This fails only if the client has disconnected.
                drop(to_client.send(Err(status)).await);
            }
            Ok::<(), Infallible>(())
        });
    Ok(ReceiverStream::new(frames))
}

/// Returns when the client has disconnected.
async fn relay_input(mut from_client: Streaming<v1::TaskFrame>, to_node: ToNode) {
    while let Ok(Some(frame)) = from_client.message().await {
        // If the node no longer reads, its output tells why.
        drop(to_node.send(Ok(frame.into())).await);
    }
}

async fn relay_output(
    mut stream: NodeStream,
    to_client: &mpsc::Sender<Reply<v1::TaskFrame>>,
) -> Result<(), NodeStreamError> {
    loop {
        let Some(frame::Of::Task(frame)) = stream.next().await? else {
            return Err(NodeStreamError::Unexpected);
        };
        let is_last = matches!(frame.of, Some(Of::ExitCode(_)));
        if to_client.send(Ok(frame)).await.is_err() || is_last {
            return Ok(());
        }
    }
}
