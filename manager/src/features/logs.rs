//! Service logs: opens streams to the nodes that have the logs, and forwards the lines to a client.
//! `manager_core::features::log_reader` decides which nodes must send which logs.

use crate::cluster::node_streams::{NodeStream, NodeStreamError, NodeStreams};
use crate::cluster::{ClusterError, ClusterHandle};
use common::{NodeId, TaskId};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use manager_core::features::log_reader::{
    LogReader, MissingLogs, Output, Query, SubscriptionEnd, SubscriptionId, Target,
};
use manager_core::state::State;
use manager_core::state::lookup::{self, NotFound};
use proto::v1;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use runtime::supervisor::OnFailure;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Lines queued for one client. When the queue is full, the agents wait.
const LINES_MAX: usize = 256;
/// The delay before a failed stream is opened again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

type Line = Result<v1::LogChunk, ClusterError>;

/// What has happened next in the stream of one subscription.
enum Received {
    Lines {
        lines: v1::LogLines,
        stream: NodeStream,
    },
    /// The node has sent all lines.
    Complete,
    Failed {
        end: SubscriptionEnd,
        error: NodeStreamError,
    },
}

/// Finds the service or the task that a user has named.
pub(crate) fn target(state: &State, given: &str) -> Result<Target, NotFound> {
    let no_service = match lookup::service(state, given) {
        Ok(service) => return Ok(Target::Service(service.id)),
        Err(error) => error,
    };

    match lookup::task(state, given) {
        // Only a name has a dot, and a name outlasts its task.
        Ok(task) if given.contains('.') => Ok(Target::Slot {
            service: task.service,
            slot: task.slot,
            first_created: task.created.at,
        }),
        Ok(task) => Ok(Target::Task(task.id)),
        Err(_) => Err(no_service),
    }
}

/// Reads the logs of each node that runs or ran one of the tasks. An unavailable node does not
/// delay the others: a notice line reports that its logs are missing.
pub(crate) fn read(cluster: &ClusterHandle, reader: LogReader) -> mpsc::Receiver<Line> {
    let (lines, receiver) = mpsc::channel(LINES_MAX);
    // The last error has a reserved place. Without it, the log would seem to have ended.
    let last_error = lines.clone().try_reserve_owned().expect("the queue is new");

    let scope = cluster.scope();
    let cluster = cluster.clone();
    scope.spawn("logs", OnFailure::Log, async move {
        let forwarder = LogForwarder {
            cluster: &cluster,
            reader,
            lines: lines.clone(),
            streams: FuturesUnordered::new(),
        };

        tokio::select! {
            () = forwarder.run() => {}
            () = lines.closed() => {}
            () = cluster.without_leadership() => {
                last_error.send(Err(ClusterError::NotLeader));
            }
        }
        Ok::<(), !>(())
    });
    receiver
}

/// Forwards the logs of all nodes to one client.
struct LogForwarder<'a> {
    cluster: &'a ClusterHandle,
    reader: LogReader,
    lines: mpsc::Sender<Line>,
    streams: FuturesUnordered<BoxFuture<'static, (SubscriptionId, Received)>>,
}

impl LogForwarder<'_> {
    /// Returns when the client has received everything.
    async fn run(mut self) {
        let mut states = self.cluster.states();
        let mut agents = self.cluster.streams().agents();

        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let outputs = {
                let agents = agents.borrow_and_update();
                self.reader
                    .update(&state, |node| agents.contains_key(&node))
            };
            for output in outputs {
                self.perform(output).await;
            }
            if self.reader.is_complete(&state) {
                return;
            }

            // Forward lines until the reader has to decide again.
            loop {
                tokio::select! {
                    Some((subscription, received)) = self.streams.next() => {
                        let has_ended = self.receive(subscription, received).await;
                        if has_ended {
                            break;
                        }
                    }
                    Ok(()) = states.changed() => break,
                    Ok(()) = agents.changed() => break,
                    else => return,
                }
            }
        }
    }

    async fn perform(&mut self, output: Output) {
        match output {
            Output::Subscribe {
                subscription,
                node,
                tasks,
                query,
            } => {
                let request = Request::Logs(log_request(&tasks, query));
                let opened = open(self.cluster.streams().clone(), node, request);
                self.wait_for(subscription, opened);
            }
            Output::Missing(logs) => self.report(&logs, &NodeStreamError::Unavailable).await,
        }
    }

    /// Returns whether the subscription has ended.
    async fn receive(&mut self, subscription: SubscriptionId, received: Received) -> bool {
        match received {
            Received::Lines { lines, stream } => {
                self.forward(subscription, lines).await;
                self.wait_for(subscription, next_lines(stream));
                false
            }
            Received::Complete => {
                self.reader.ended(subscription, SubscriptionEnd::Complete);
                true
            }
            Received::Failed { end, error } => {
                if let Some(logs) = self.reader.ended(subscription, end) {
                    self.report(&logs, &error).await;
                }
                true
            }
        }
    }

    fn wait_for(
        &mut self,
        subscription: SubscriptionId,
        next: impl Future<Output = Received> + Send + 'static,
    ) {
        self.streams.push(Box::pin(async move {
            let received = next.await;
            if let Received::Failed { .. } = received {
                // A stream may fail repeatedly: do not retry in a tight loop.
                tokio::time::sleep(RETRY_DELAY).await;
            }
            (subscription, received)
        }));
    }

    async fn forward(&mut self, subscription: SubscriptionId, lines: v1::LogLines) {
        let state = self.cluster.state();

        for mut chunk in lines.chunks {
            let task_id = TaskId(chunk.task);
            let Some(source) = self.reader.line(subscription, task_id, &chunk.timestamp) else {
                continue;
            };
            chunk.task_name = source.task_name.to_owned();
            chunk.node_name = source.node_name.to_owned();

            let task = state.task(task_id);
            chunk.service = task.map_or(0, |it| it.service.0);
            chunk.node = task.and_then(|it| it.placement.node()).map_or(0, |it| it.0);
            self.send(chunk).await;
        }
    }

    async fn report(&mut self, logs: &MissingLogs, reason: &NodeStreamError) {
        let node_name = lookup::node_name(&self.cluster.state(), logs.node);
        let text = match logs.tasks.len() {
            1 => format!("the log of a task on {node_name} is missing: {reason}"),
            count => format!("the logs of {count} tasks on {node_name} are missing: {reason}"),
        };

        let notice = v1::LogChunk {
            task: logs.tasks.first().map_or(0, |it| it.0),
            node_name,
            stream: v1::log_chunk::Stream::Notice.into(),
            line: text.into_bytes(),
            ..v1::LogChunk::default()
        };
        self.send(notice).await;
    }

    async fn send(&mut self, chunk: v1::LogChunk) {
        // If the client has disconnected, the caller of `run` stops.
        drop(self.lines.send(Ok(chunk)).await);
    }
}

async fn open(streams: NodeStreams, node: NodeId, request: Request) -> Received {
    match streams.open(node, request).await {
        Ok(stream) => next_lines(stream).await,
        Err(error) => Received::Failed {
            end: SubscriptionEnd::NotOpened,
            error,
        },
    }
}

async fn next_lines(mut stream: NodeStream) -> Received {
    let error = match stream.next().await {
        Ok(Some(frame::Of::LogLines(lines))) => return Received::Lines { lines, stream },
        Ok(None) => return Received::Complete,
        Ok(Some(_)) => NodeStreamError::Unexpected,
        Err(error) => error,
    };
    Received::Failed {
        end: SubscriptionEnd::Interrupted,
        error,
    }
}

fn log_request(tasks: &[TaskId], query: Query) -> v1::LogRequest {
    v1::LogRequest {
        tasks: tasks.iter().map(|it| it.0).collect(),
        follow: query.follow,
        tail: query.tail,
        since_seconds: query.since_seconds,
        until_seconds: query.until_seconds,
    }
}
