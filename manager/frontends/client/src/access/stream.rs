//! A stream of frames in both directions, to a task or a volume on any node.
//!
//! The node acknowledges each frame of data, and only a few may be unacknowledged. So a process
//! that does not read its input cannot block the frames with signals and terminal sizes.

use crate::connection::Client;
use crate::error::Error;
use proto::limits::{TASK_DATA_BYTES_MAX, TASK_FRAMES_AHEAD_MAX};
use proto::v1;
use proto::v1::task_frame::{Of, Started, TerminalSize};
use proto::v1::task_request::{Operation, Target};
use std::io::Read;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// The number of frames that can wait for the node. If the queue is full, the input waits.
const FRAMES_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct TaskStream {
    pub(super) input: Input,
    /// The first frame of the node.
    pub(super) started: Started,
    unconsumed: mpsc::Receiver<()>,
    output: Streaming<v1::TaskFrame>,
}

/// The sending half of a stream. Sending never fails: if the stream has ended, its output tells
/// why.
#[derive(Debug, Clone)]
pub struct Input {
    frames: mpsc::Sender<v1::TaskFrame>,
    /// This queue has one element for each frame of data that the node has not consumed yet.
    unconsumed: mpsc::Sender<()>,
}

impl TaskStream {
    pub(super) async fn open(
        client: &Client,
        target: Target,
        operation: Operation,
    ) -> Result<TaskStream, Error> {
        let request = v1::TaskRequest {
            target: Some(target),
            operation: Some(operation),
        };
        let (frames, queue) = mpsc::channel(FRAMES_MAX);
        frames
            .try_send(Of::Request(request).into())
            .expect("the queue is empty");

        let mut control = client.control().await?;
        let opened = control.access_task(ReceiverStream::new(queue)).await?;

        let (sent, unconsumed) = mpsc::channel(TASK_FRAMES_AHEAD_MAX);
        let mut stream = TaskStream {
            input: Input {
                frames,
                unconsumed: sent,
            },
            started: Started::default(),
            unconsumed,
            output: opened.into_inner(),
        };

        let Of::Started(started) = stream.next().await? else {
            return Err(Error::TaskConnectionLost);
        };
        stream.started = started;
        Ok(stream)
    }

    /// Returns the next frame that is not an acknowledgement.
    pub(super) async fn next(&mut self) -> Result<Of, Error> {
        loop {
            let frame = self.output.message().await?;
            match frame.and_then(|it| it.of) {
                Some(Of::Consumed(_)) => self.unconsumed.try_recv().unwrap_or_default(),
                Some(frame) => return Ok(frame),
                None => return Err(Error::TaskConnectionLost),
            }
        }
    }
}

impl Input {
    /// Sends all data of a reader, and then the end of the data. An error of the reader counts as
    /// its end. It returns early if the stream ends. Call it on a thread outside the async runtime.
    pub fn blocking_send_all(&self, mut data: impl Read) {
        let mut buffer = vec![0; TASK_DATA_BYTES_MAX];
        while let Ok(count @ 1..) = data.read(&mut buffer) {
            let frame = Of::Data(buffer[..count].to_vec()).into();
            if self.unconsumed.blocking_send(()).is_err()
                || self.frames.blocking_send(frame).is_err()
            {
                return;
            }
        }

        let end = Of::EndOfData(v1::Empty {});
        drop(self.frames.blocking_send(end.into()));
    }

    /// Sets the size of a process's terminal.
    pub async fn resize(&self, rows: u16, columns: u16) {
        let size = TerminalSize {
            rows: rows.into(),
            columns: columns.into(),
        };
        drop(self.frames.send(Of::Resize(size).into()).await);
    }

    /// Sends a signal to a process without waiting, and returns whether the queue had room for it.
    pub fn try_signal(&self, signal: i32) -> bool {
        self.frames.try_send(Of::Signal(signal).into()).is_ok()
    }
}
