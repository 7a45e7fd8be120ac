//! Service logs: opens streams to the nodes that have the logs, and forwards the lines to a client.
//! `manager_core::features::log_reader` decides which nodes must send which logs.

use crate::cluster::node_streams::{NodeStream, NodeStreamError, NodeStreams};
use crate::manager::Manager;
use crate::raft::ProposeError;
use common::{NodeId, TaskId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use manager_core::features::log_reader::{
    LineSource, LogReader, MissingLogs, Output, Query, SubscriptionEnd, SubscriptionId, Target,
};
use manager_core::state::{State, lookup};
use proto::v1;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use runtime::supervisor::OnFailure;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Lines queued for one client. When the queue is full, the agents wait.
const LINES_MAX: usize = 256;
/// The delay before a failed stream is opened again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) type LogStream = ReceiverStream<Result<v1::LogChunk, Status>>;

/// Reads the logs of each node that runs or ran one of the tasks. An unavailable node does not
/// delay the others: a notice line reports that its logs are missing.
pub(crate) fn read(
    manager: &Manager,
    request: v1::ServiceLogsRequest,
) -> Result<LogStream, Status> {
    let state = manager.state();
    let targets = request.targets.iter().map(|it| target(&state, it));
    let query = Query {
        follow: request.follow,
        tail: request.tail,
        since_seconds: request.since_seconds,
        until_seconds: request.until_seconds,
    };
    let seen = request
        .resume_after
        .into_iter()
        .map(|it| (TaskId(it.task), it.timestamp));
    let reader = LogReader::new(targets.collect::<Result<_, _>>()?, query, seen.collect());
    let (lines, receiver) = mpsc::channel(LINES_MAX);
    // Reserves a place for the last error: without it, the log would seem to have ended.
    let error = lines.clone().try_reserve_owned().expect("the queue is new");
    let (reading, scope) = (manager.clone(), &manager.scope);
    scope.spawn("logs", OnFailure::Log, async move {
        let streams = FuturesUnordered::new();
        let forwarder = LogForwarder {
            manager: &reading,
            reader,
            lines: lines.clone(),
            streams,
        };
        tokio::select! {
            () = forwarder.run() => {}
            () = lines.closed() => {}
            // Also if the manager stops.
            () = reading.without_leadership() => {
                error.send(Err(ProposeError::NotLeader.into()));
            }
        }
        Ok::<(), Infallible>(())
    });
    Ok(ReceiverStream::new(receiver))
}

/// The next lines of a subscription. `None`: the node has sent all lines.
type NextLines = Result<Option<(v1::LogLines, NodeStream)>, (SubscriptionEnd, NodeStreamError)>;

type Waiting = Pin<Box<dyn Future<Output = (SubscriptionId, NextLines)> + Send>>;

/// Forwards the logs of all nodes to one client.
struct LogForwarder<'a> {
    manager: &'a Manager,
    reader: LogReader,
    lines: mpsc::Sender<Result<v1::LogChunk, Status>>,
    streams: FuturesUnordered<Waiting>,
}

impl LogForwarder<'_> {
    /// Returns when the client has received everything.
    async fn run(mut self) {
        let mut states = self.manager.feed().states();
        let mut agents = self.manager.streams.agents();
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let outputs = {
                let agents = agents.borrow_and_update();
                self.reader
                    .update(&state, |node| agents.contains_key(&node))
            };
            for output in outputs {
                match output {
                    Output::Subscribe {
                        subscription,
                        node,
                        tasks,
                        query,
                    } => {
                        let request = Request::Logs(log_request(&tasks, query));
                        let opened = open(self.manager.streams.clone(), node, request);
                        self.wait_for(subscription, opened);
                    }
                    Output::Missing(logs) => {
                        self.report(&logs, &NodeStreamError::Unavailable).await;
                    }
                }
            }
            if self.reader.is_complete(&state) {
                return;
            }
            loop {
                tokio::select! {
                    Some((subscription, next)) = self.streams.next() => match next {
                        Ok(Some((lines, stream))) => {
                            self.forward(subscription, lines).await;
                            self.wait_for(subscription, next_lines(stream));
                        }
                        Ok(None) => {
                            self.reader.ended(subscription, SubscriptionEnd::Complete);
                            break;
                        }
                        Err((end, error)) => {
                            if let Some(logs) = self.reader.ended(subscription, end) {
                                self.report(&logs, &error).await;
                            }
                            break;
                        }
                    },
                    Ok(()) = states.changed() => break,
                    Ok(()) = agents.changed() => break,
                    else => return,
                }
            }
        }
    }

    fn wait_for(
        &mut self,
        subscription: SubscriptionId,
        next: impl Future<Output = NextLines> + Send + 'static,
    ) {
        self.streams.push(Box::pin(async move {
            let next = next.await;
            if next.is_err() {
                // A stream may fail repeatedly: do not retry in a tight loop.
                tokio::time::sleep(RETRY_DELAY).await;
            }
            (subscription, next)
        }));
    }

    async fn forward(&mut self, subscription: SubscriptionId, lines: v1::LogLines) {
        let state = self.manager.state();
        for mut chunk in lines.chunks {
            let source = self
                .reader
                .line(subscription, TaskId(chunk.task), &chunk.timestamp);
            let Some(LineSource {
                task_name,
                node_name,
            }) = source
            else {
                continue;
            };
            chunk.task_name = task_name.to_owned();
            chunk.node_name = node_name.to_owned();
            let task = state.task(TaskId(chunk.task));
            chunk.service = task.map_or(0, |it| it.service.0);
            chunk.node = task.and_then(|it| it.placement.node()).map_or(0, |it| it.0);
            self.send(chunk).await;
        }
    }

    async fn report(&mut self, logs: &MissingLogs, reason: &NodeStreamError) {
        let node_name = lookup::node_name(&self.manager.state(), logs.node);
        let text = match logs.tasks.len() {
            1 => format!("the log of a task on {node_name} is missing: {reason}"),
            count => format!("the logs of {count} tasks on {node_name} are missing: {reason}"),
        };
        self.send(v1::LogChunk {
            task: logs.tasks.first().map_or(0, |it| it.0),
            node_name,
            stream: v1::log_chunk::Stream::Notice.into(),
            line: text.into_bytes(),
            ..v1::LogChunk::default()
        })
        .await;
    }

    async fn send(&mut self, chunk: v1::LogChunk) {
        // If the client has disconnected, the caller of `run` stops.
        drop(self.lines.send(Ok(chunk)).await);
    }
}

async fn open(streams: NodeStreams, node: NodeId, request: Request) -> NextLines {
    match streams.open(node, request).await {
        Ok(stream) => next_lines(stream).await,
        Err(error) => Err((SubscriptionEnd::NotOpened, error)),
    }
}

async fn next_lines(mut stream: NodeStream) -> NextLines {
    let interrupted = |error| (SubscriptionEnd::Interrupted, error);
    let Some(frame) = stream.next().await.map_err(interrupted)? else {
        return Ok(None);
    };
    let frame::Of::LogLines(lines) = frame else {
        return Err(interrupted(NodeStreamError::Unexpected));
    };
    Ok(Some((lines, stream)))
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

fn target(state: &State, given: &str) -> Result<Target, Status> {
    match (lookup::service(state, given), lookup::task(state, given)) {
        (Ok(service), _) => Ok(Target::Service(service.id)),
        (Err(_), Ok(task)) => Ok(Target::Task(task.id)),
        (Err(error), Err(_)) => Err(Status::not_found(error.to_string())),
    }
}
