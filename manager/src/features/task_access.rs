//! `skep exec`, `run` and `cp`: relays frames between the client and a task's node.

use crate::cluster::node_streams::{NodeStream, NodeStreamError, StreamResult, ToNode};
use crate::cluster::{ClusterError, ClusterHandle};
use common::{NodeId, TaskId};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use manager_core::state::{State, lookup};
use proto::v1::task_frame::Of;
use proto::v1::task_request::Target;
use proto::v1::{self, frame, open_stream::Request};
use runtime::supervisor::OnFailure;
use tokio::sync::mpsc;

/// Frames queued for the client. If the queue is full, the node waits.
const FRAMES_MAX: usize = 2;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskAccessError {
    #[error("the task is not on any node")]
    NoNode,
    /// The agent cannot do what the client has asked for.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("{node_name}: {cause}")]
    Unreachable {
        node_name: String,
        cause: NodeStreamError,
    },
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl TaskAccessError {
    fn of_stream(node_name: &str, cause: NodeStreamError) -> TaskAccessError {
        if let NodeStreamError::Failed(reason) = cause {
            return TaskAccessError::Refused { reason };
        }
        TaskAccessError::Unreachable {
            node_name: node_name.to_owned(),
            cause,
        }
    }
}

type Output = Result<v1::TaskFrame, TaskAccessError>;

/// Returns the frames for the client. The relay ends when `from_client` ends, or when the result is
/// dropped.
pub(crate) async fn open(
    cluster: &ClusterHandle,
    request: v1::TaskRequest,
    from_client: BoxStream<'static, v1::TaskFrame>,
) -> Result<mpsc::Receiver<Output>, TaskAccessError> {
    let node = target_node(&cluster.state(), &request).ok_or(TaskAccessError::NoNode)?;
    let node_name = lookup::node_name(&cluster.state(), node);

    let opened = cluster.streams().open(node, Request::AccessTask(request));
    let stream = opened
        .await
        .map_err(|it| TaskAccessError::of_stream(&node_name, it))?;

    let (to_client, frames) = mpsc::channel(FRAMES_MAX);
    let scope = cluster.scope();
    let cluster = cluster.clone();
    scope.spawn("task access", OnFailure::Log, async move {
        let to_node = stream.to_node.clone();
        let result = tokio::select! {
            result = relay_output(stream, &to_client) => {
                result.map_err(|it| TaskAccessError::of_stream(&node_name, it))
            }
            () = relay_input(from_client, to_node) => Ok(()),
            () = to_client.closed() => Ok(()),
            () = cluster.without_leadership() => Err(ClusterError::NotLeader.into()),
        };

        if let Err(error) = result {
            // This fails only if the client has disconnected.
            drop(to_client.send(Err(error)).await);
        }
        Ok::<(), !>(())
    });
    Ok(frames)
}

fn target_node(state: &State, request: &v1::TaskRequest) -> Option<NodeId> {
    match request.target.as_ref()? {
        Target::Task(id) => state.task(TaskId(*id))?.placement.node(),
        Target::Volume(volume) => Some(NodeId(volume.node)),
    }
}

/// Returns when the client has disconnected.
async fn relay_input(mut from_client: BoxStream<'static, v1::TaskFrame>, to_node: ToNode) {
    while let Some(frame) = from_client.next().await {
        // If the node no longer reads, its output has the reason.
        drop(to_node.send(frame.into()).await);
    }
}

async fn relay_output(
    mut stream: NodeStream,
    to_client: &mpsc::Sender<Output>,
) -> StreamResult<()> {
    loop {
        let Some(frame::Of::Task(frame)) = stream.next().await? else {
            return Err(NodeStreamError::Unexpected);
        };
        let is_last = matches!(frame.of, Some(Of::ExitCode(_)));

        let is_sent = to_client.send(Ok(frame)).await.is_ok();
        if is_last || !is_sent {
            return Ok(());
        }
    }
}
