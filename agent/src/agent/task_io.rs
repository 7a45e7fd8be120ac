//! Connects a user to the processes and files of a task on this node: `skep exec`, `run` and `cp`.

mod cleanup;
mod copy;
mod process;

use crate::engine::docker::{AccessError, Docker, Process};
use agent_core::container::ContainerId;
use cleanup::{Cleanup, Resource};
use proto::limits::{TASK_DATA_BYTES_MAX, TASK_FRAMES_AHEAD_MAX};
use proto::v1::task_frame::{Of, Started};
use proto::v1::task_request::{Operation, Target};
use proto::v1::{self, frame};
use runtime::supervisor::Scope;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Streaming;

const CLEANUP_FOLDER: &str = "access";
/// How long a one-off container waits for its client.
const ATTACH_LIMIT: Duration = Duration::from_secs(20);

/// Why an operation has failed. The user sees the message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskIoError {
    #[error("the client has disconnected")]
    Disconnected,
    #[error("`skep run` is no longer connected")]
    NotAttached,
    #[error("this node needs a newer version of skep")]
    UnknownOperation,
    #[error("unknown signal")]
    UnknownSignal,
    #[error("the task has no container on its node")]
    NoContainer,
    #[error("a volume has only files")]
    NotAFileOperation,
    #[error("cannot write {}: {source}", path.display())]
    CleanupFile { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Engine(#[from] AccessError),
}

type Outcome<T = ()> = Result<T, TaskIoError>;

#[derive(Clone)]
pub(crate) struct TaskIo {
    docker: Docker,
    cleanup: Cleanup,
}

pub(crate) struct TaskIoRequest {
    pub(crate) request: v1::TaskRequest,
    /// `None` if the target is a volume, or if the task has no container on this node.
    pub(crate) container: Option<ContainerId>,
}

/// The frames from the client. Data is acknowledged when it is read, so that the client sends more.
struct Input<'a> {
    frames: mpsc::Receiver<Of>,
    output: Output<'a>,
}

impl Input<'_> {
    async fn next(&mut self) -> Outcome<Of> {
        let frame = self.frames.recv().await.ok_or(TaskIoError::Disconnected)?;
        if matches!(frame, Of::Data(_)) {
            self.output.send(Of::Consumed(v1::Empty {})).await?;
        }
        Ok(frame)
    }

    /// Returns the next piece of data, or `None` at the end of the data.
    async fn data(&mut self) -> Outcome<Option<Vec<u8>>> {
        let Of::Data(data) = self.next().await? else {
            return Ok(None);
        };
        Ok(Some(data))
    }
}

/// The frames to the client.
#[derive(Clone, Copy)]
struct Output<'a>(&'a mpsc::Sender<v1::Frame>);

impl Output<'_> {
    async fn send(self, frame: Of) -> Outcome {
        let frame = v1::TaskFrame::from(frame);
        let sent = self.0.send(frame.into()).await;
        sent.map_err(|_| TaskIoError::Disconnected)
    }

    async fn started(self) -> Outcome {
        self.send(Of::Started(Started::default())).await
    }

    async fn data(self, data: &[u8]) -> Outcome {
        for piece in data.chunks(TASK_DATA_BYTES_MAX) {
            self.send(Of::Data(piece.to_vec())).await?;
        }
        Ok(())
    }
}

/// Erases the list of what clients have left behind, after all containers are gone.
pub(crate) fn erase_files(run_dir: &Path) -> io::Result<()> {
    let removed = std::fs::remove_dir_all(run_dir.join(CLEANUP_FOLDER));
    runtime::files::if_exists(removed).map(drop)
}

impl TaskIo {
    pub(crate) fn start(scope: &Scope, docker: &Docker, run_dir: &Path) -> TaskIo {
        let cleanup = Cleanup::start(scope, docker.clone(), run_dir.join(CLEANUP_FOLDER));
        TaskIo {
            docker: docker.clone(),
            cleanup,
        }
    }

    /// Waits until `skep run` has attached to a one-off container. The container must not start
    /// earlier, or its first output would be lost. So it also runs at most once: the replacement
    /// after a node failure has no client.
    pub(crate) async fn wait_for_client(&self, id: &ContainerId) -> Outcome {
        let main_process = Resource::Process(Process::Main(id.clone()));
        let attached = self.cleanup.wait_for(main_process);

        self.docker
            .patience
            .within(ATTACH_LIMIT, attached)
            .await
            .map_err(|_| TaskIoError::NotAttached)
    }

    /// Carries out a request until it ends or the client disconnects. Returns the last frame, which
    /// contains the exit code or the failure.
    pub(crate) async fn answer(
        &self,
        request: TaskIoRequest,
        from_manager: &mut Streaming<v1::Frame>,
        to_manager: &mpsc::Sender<v1::Frame>,
    ) -> frame::Of {
        let TaskIoRequest { request, container } = request;
        let output = Output(to_manager);
        // The queue also has room for signals and resizes.
        let (queue, frames) = mpsc::channel(4 * TASK_FRAMES_AHEAD_MAX);

        let until_disconnected = async {
            while let Ok(Some(v1::Frame {
                of: Some(frame::Of::Task(frame)),
            })) = from_manager.message().await
            {
                if let Some(frame) = frame.of {
                    // The operation may need no more input.
                    drop(queue.send(frame).await);
                }
            }
        };
        let result = tokio::select! {
            biased;
            () = until_disconnected => Err(TaskIoError::Disconnected),
            result = self.run(request, container, Input { frames, output }, output) => result,
        };

        match result {
            Ok(code) => frame::Of::Task(Of::ExitCode(code).into()),
            Err(error) => frame::Of::Failure(error.to_string()),
        }
    }

    async fn run(
        &self,
        request: v1::TaskRequest,
        container: Option<ContainerId>,
        input: Input<'_>,
        output: Output<'_>,
    ) -> Outcome<i32> {
        let operation = request.operation.ok_or(TaskIoError::UnknownOperation)?;
        if let Some(Target::Volume(volume)) = request.target {
            self.copy_volume(&volume.name, operation, input, output)
                .await?;
            return Ok(0);
        }

        let id = container.ok_or(TaskIoError::NoContainer)?;
        match operation {
            Operation::Exec(exec) => return self.exec(&id, exec, input, output).await,
            Operation::Attach(v1::Empty {}) => return self.attach(id, input, output).await,
            Operation::Download(path) => self.download(&id, &path, output).await?,
            Operation::Upload(path) => self.upload(&id, &path, input, output).await?,
        }
        Ok(0)
    }
}
