//! Streams to managers: logs, images and access to tasks. Each has its own
//! connection, so that a slow reader delays nothing else.

use crate::agent::logs::Logs;
use crate::agent::task_io::{TaskIo, TaskIoRequest};
use crate::engine::docker::Docker;
use crate::images::Images;
use crate::replication::Backup;
use crate::usage::{self, Usage};
use proto::v1::{frame, open_stream};
use proto::{metadata::STREAM, v1, v1::dispatcher_client::DispatcherClient};
use runtime::net::ConnectError;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::{Credentials, Expect};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming, transport::Channel};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// A busy machine can miss the limit of a TLS handshake. The manager waits for all these attempts.
const CONNECT_ATTEMPTS_MAX: usize = 5;
const CONNECT_PAUSE: Duration = Duration::from_millis(500);
/// At most this many frames are queued for the manager. If the queue is full, the answer waits.
const FRAMES_MAX: usize = 2;
const POSTPONED_MAX: usize = 32;
pub(super) const UNSUPPORTED: &str =
    "the version of skep on this node does not support the request: upgrade it";

#[derive(Debug)]
pub(crate) struct StreamRequest {
    pub(crate) manager: String,
    pub(crate) id: u64,
    /// `None` means that a newer manager has sent a request that this version does not support.
    pub(crate) request: Option<open_stream::Request>,
}

#[derive(Debug, thiserror::Error)]
enum AttachError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{}", .0.message())]
    Refused(#[from] tonic::Status),
}

/// What the agent does in a stream, with all that it needs for that.
pub(crate) enum Answer {
    Logs(Logs),
    Images(Box<Images>, Box<open_stream::Request>),
    TaskIo(TaskIo, Box<TaskIoRequest>),
    Usage(Usage, v1::UsageRequest),
    VolumeSizes(Docker, Vec<String>),
    LoadHistory(v1::LoadHistory),
    RequestLog(v1::RequestLog),
    CreateVolume(Docker, Box<v1::CreateVolumeRequest>),
    Backup(Box<Backup>),
    Unsupported,
}

#[derive(Debug)]
pub(crate) struct Streams {
    scope: Scope,
    credentials: Credentials,
    /// Requests that need the containers and arrived before the first container listing.
    postponed: Vec<StreamRequest>,
}

impl Streams {
    pub(crate) fn new(scope: Scope, credentials: Credentials) -> Streams {
        Streams {
            scope,
            credentials,
            postponed: Vec::new(),
        }
    }

    pub(crate) fn open(&self, manager: String, id: u64, answer: Answer) {
        let credentials = self.credentials.clone();
        let token = self.scope.token();

        self.scope.spawn("stream", OnFailure::Log, async move {
            let answered = tokio::select! {
                () = token.cancelled() => Ok(()),
                answered = attach(&credentials, &manager, id, answer) => answered,
            };
            if let Err(error) = answered {
                tracing::info!(%manager, %error, "cannot open a stream to the manager");
            }
            Ok::<(), !>(())
        });
    }

    /// Sends the answer in the session, and not in a stream, whose connection may be blocked.
    pub(crate) fn answer_in_session(
        &self,
        id: u64,
        answers: mpsc::Sender<v1::SessionAnswer>,
        answer: impl Future<Output = frame::Of> + Send + 'static,
    ) {
        let send = async move {
            let of = Some(answer.await);
            let frame = Some(v1::Frame { of });
            // This fails only if the agent stops.
            drop(answers.send(v1::SessionAnswer { id, frame }).await);
        };
        self.scope
            .spawn_until_cancelled("answer", OnFailure::Log, send);
    }

    pub(crate) fn postpone(&mut self, request: StreamRequest) {
        if self.postponed.len() < POSTPONED_MAX {
            self.postponed.push(request);
        }
    }

    pub(crate) fn take_postponed(&mut self) -> Vec<StreamRequest> {
        std::mem::take(&mut self.postponed)
    }
}

/// Runs until the manager has received the answer or has cancelled the request.
async fn attach(
    credentials: &Credentials,
    manager: &str,
    id: u64,
    answer: Answer,
) -> Result<(), AttachError> {
    let channel = connect(credentials, manager).await?;
    let mut client = DispatcherClient::new(channel);

    let (to_manager, queue) = mpsc::channel(FRAMES_MAX);
    let mut request = Request::new(ReceiverStream::new(queue));
    request.metadata_mut().insert(STREAM, id.into());
    let mut from_manager = client.attach(request).await?.into_inner();

    tokio::select! {
        () = run(answer, &mut from_manager, &to_manager) => {}
        // The manager has ended the stream, or the connection is lost.
        () = to_manager.closed() => return Ok(()),
    }

    drop(to_manager);
    // The manager ends the stream after it has read the last frame.
    while let Ok(Some(_)) = from_manager.message().await {}
    Ok(())
}

async fn connect(credentials: &Credentials, manager: &str) -> Result<Channel, ConnectError> {
    let attempt =
        || runtime::net::connect(manager, Expect::Manager, Some(credentials), CONNECT_LIMIT);

    for _ in 1..CONNECT_ATTEMPTS_MAX {
        if let Ok(channel) = attempt().await {
            return Ok(channel);
        }
        tokio::time::sleep(CONNECT_PAUSE).await;
    }
    attempt().await
}

/// Does what the manager has requested, and sends the result as the last frame.
async fn run(
    answer: Answer,
    from_manager: &mut Streaming<v1::Frame>,
    to_manager: &mpsc::Sender<v1::Frame>,
) {
    let last = match answer {
        Answer::Logs(logs) => match logs.send(to_manager).await {
            Ok(()) => frame::Of::Complete(v1::Empty {}),
            Err(error) => frame::Of::Failure(error.to_string()),
        },
        Answer::Images(images, request) => {
            Box::pin(with_images(&images, *request, from_manager, to_manager)).await
        }
        Answer::TaskIo(task_io, request) => {
            Box::pin(task_io.answer(*request, from_manager, to_manager)).await
        }
        Answer::Usage(usage, request) => frame::Of::Usage(usage.measure(request).await),
        Answer::VolumeSizes(docker, volumes) => {
            frame::Of::VolumeSizes(Box::pin(usage::volumes::measure(&docker, volumes)).await)
        }
        Answer::LoadHistory(history) => frame::Of::LoadHistory(history),
        Answer::RequestLog(log) => frame::Of::RequestLog(log),
        Answer::CreateVolume(docker, request) => {
            match Box::pin(docker.create_volume(*request)).await {
                Ok(()) => frame::Of::Complete(v1::Empty {}),
                Err(error) => frame::Of::Failure(error.to_string()),
            }
        }
        Answer::Backup(backup) => Box::pin(backup.answer(from_manager)).await,
        Answer::Unsupported => frame::Of::Failure(UNSUPPORTED.to_owned()),
    };

    // This fails only if the stream is closed.
    drop(to_manager.send(v1::Frame { of: Some(last) }).await);
}

/// Answers a request that concerns images, and returns the last frame.
async fn with_images(
    images: &Images,
    request: open_stream::Request,
    from_manager: &mut Streaming<v1::Frame>,
    to_manager: &mpsc::Sender<v1::Frame>,
) -> frame::Of {
    use open_stream::Request;
    match request {
        Request::RemoveImages(removal) => {
            frame::Of::RemovedImages(Box::pin(images.remove(&removal)).await)
        }
        Request::ListImages(v1::Empty {}) => Box::pin(images.list()).await,
        Request::BuildImage(options) => {
            Box::pin(images.build(options, from_manager, to_manager)).await
        }
        Request::ImageDigest(request) => Box::pin(images.find_digest(request)).await,
        Request::CopyImage(request) => match Box::pin(images.prefetch(request)).await {
            Ok(()) => frame::Of::Complete(v1::Empty {}),
            Err(error) => frame::Of::Failure(error.to_string()),
        },
        Request::PullImage(request) => match Box::pin(images.pull_for_user(request)).await {
            Ok(()) => frame::Of::Complete(v1::Empty {}),
            Err(error) => frame::Of::Failure(error.to_string()),
        },
        Request::Logs(_)
        | Request::Examine(_)
        | Request::ListWriters(_)
        | Request::Compose(_)
        | Request::Ping(_)
        | Request::AccessTask(_)
        | Request::Usage(_)
        | Request::VolumeSizes(_)
        | Request::LoadHistory(_)
        | Request::RequestLog(_)
        | Request::Backup(_)
        | Request::CreateVolume(_) => frame::Of::Failure(UNSUPPORTED.to_owned()),
    }
}
