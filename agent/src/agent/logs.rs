//! Sends container logs to a manager.

use crate::engine::{ContainerEngine, LogLine, LogQuery, LogStream};
use agent_core::container::ContainerId;
use common::TaskId;
use futures_util::future::try_join_all;
use proto::limits::AGENT_MESSAGE_BYTES_MAX;
use proto::{v1, v1::frame, v1::log_chunk::Stream as WireStream};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The most lines of one container in the queue and in one frame.
const LINES_MAX: usize = 32;

pub(crate) struct Logs {
    engine: Arc<dyn ContainerEngine>,
    query: LogQuery,
    containers: Vec<(TaskId, ContainerId)>,
}

/// The error of a followed log whose engine has become unavailable. The engine may come back.
#[derive(Debug, thiserror::Error)]
#[error("Docker Engine does not respond")]
pub(crate) struct EngineLost;

impl Logs {
    /// Selects the containers of the requested tasks. Tasks without a container have no log.
    pub(crate) fn new(
        engine: Arc<dyn ContainerEngine>,
        request: &v1::LogRequest,
        container: impl Fn(TaskId) -> Option<ContainerId>,
    ) -> Logs {
        let tasks = request.tasks.iter().copied().map(TaskId);
        let query = LogQuery {
            follow: request.follow,
            tail: request.tail,
            since_seconds: request.since_seconds,
            until_seconds: request.until_seconds,
        };
        let containers = tasks
            .filter_map(|task| Some((task, container(task)?)))
            .collect();
        Logs {
            engine,
            query,
            containers,
        }
    }

    pub(crate) async fn send(self, frames: &mpsc::Sender<v1::Frame>) -> Result<(), EngineLost> {
        let senders = self
            .containers
            .iter()
            .map(|(task, container)| self.send_one(*task, container, frames));
        try_join_all(senders).await?;
        Ok(())
    }

    async fn send_one(
        &self,
        task: TaskId,
        container: &ContainerId,
        frames: &mpsc::Sender<v1::Frame>,
    ) -> Result<(), EngineLost> {
        let (lines, queue) = mpsc::channel(LINES_MAX);
        let reader = self.engine.logs(container, self.query, lines);
        let (read, ()) = tokio::join!(reader, forward(task, queue, frames));

        let Err(error) = read else { return Ok(()) };
        if self.query.follow && error.is_transient() {
            return Err(EngineLost);
        }

        let notice = v1::LogChunk {
            task: task.0,
            stream: WireStream::Notice.into(),
            line: format!("cannot read the log: {error}").into_bytes(),
            ..v1::LogChunk::default()
        };
        // This fails only if the stream is closed.
        drop(frames.send(frame(vec![notice])).await);
        Ok(())
    }
}

/// Sends the queued lines in frames. If the stream is closed, this drops the queue, which stops the
/// engine's log reader.
async fn forward(
    task: TaskId,
    mut queue: mpsc::Receiver<LogLine>,
    frames: &mpsc::Sender<v1::Frame>,
) {
    let mut lines: Vec<LogLine> = Vec::with_capacity(LINES_MAX);
    while !lines.is_empty() || queue.recv_many(&mut lines, LINES_MAX).await > 0 {
        // Long lines are sent one by one, so that a frame stays below the size limit.
        let bytes: usize = lines.iter().map(|it| it.line.len()).sum();
        let count = if bytes < AGENT_MESSAGE_BYTES_MAX / 2 {
            lines.len()
        } else {
            1
        };

        let chunks = lines.drain(..count).map(|it| chunk(task, it)).collect();
        if frames.send(frame(chunks)).await.is_err() {
            break;
        }
    }
}

fn frame(chunks: Vec<v1::LogChunk>) -> v1::Frame {
    v1::Frame {
        of: Some(frame::Of::LogLines(v1::LogLines { chunks })),
    }
}

fn chunk(task: TaskId, line: LogLine) -> v1::LogChunk {
    let stream = match line.stream {
        LogStream::Stdout => WireStream::Stdout,
        LogStream::Stderr => WireStream::Stderr,
    };
    v1::LogChunk {
        task: task.0,
        stream: stream.into(),
        line: line.line,
        timestamp: line.timestamp,
        // The manager fills in the names and IDs.
        ..v1::LogChunk::default()
    }
}
