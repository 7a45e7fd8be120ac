//! The connection from the target of a replication to its source.
//!
//! A thread writes the copy. A task passes its stream to the source and back, also between syncs,
//! and hands the source's other messages to the target.

use super::TargetError;
use super::storage::on_host;
use crate::replication::Context;
use crate::transfer::REQUEST_BYTES_MAX;
use common::volume::replication::{CopyProgress, ReplicationOrder};
use copier::{Replica, ReplicaError};
use futures_util::future::BoxFuture;
use proto::v1::volume_source_client::VolumeSourceClient;
use proto::v1::{self, from_volume_source, to_volume_source};
use runtime::supervisor::{OnFailure, Scope};
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// This leaves room for the rest of the message.
const CONTENT_BYTES_MAX: usize = REQUEST_BYTES_MAX - 64;
const MESSAGES_MAX: usize = 8;

pub(super) enum Event {
    Progress(CopyProgress),
    Synced(v1::Synced),
    /// The source shuts down.
    SyncNow,
    /// This sync has failed, and the link may serve for another one.
    Failed(TargetError),
    Ended(TargetError),
}

pub(super) struct Link {
    pub(super) source: common::NodeId,
    to_source: mpsc::Sender<v1::ToVolumeSource>,
    /// Dropping this ends the task, and with it the thread.
    events: mpsc::Receiver<Event>,
    /// The result of the thread. The mutex is never locked: it only makes the link `Sync`.
    received: std::sync::Mutex<BoxFuture<'static, Result<(), TargetError>>>,
}

impl Link {
    pub(super) async fn open(
        scope: &Scope,
        context: &Context,
        order: &ReplicationOrder,
        replica: Replica,
    ) -> Result<Link, TargetError> {
        let unreachable =
            |error: &dyn std::fmt::Display| TargetError::Unreachable(error.to_string());
        let Some(address) = context.peers.address_of(order.source) else {
            return Err(unreachable(&"it is not a member of the cluster"));
        };
        let connected = Box::pin(context.peers.connect(order.source, &address)).await;
        let mut client = VolumeSourceClient::new(connected.map_err(|it| unreachable(&it))?);

        let (to_source, queue) = mpsc::channel(MESSAGES_MAX);
        send(&to_source, to_volume_source::Of::Replication(order.id.0)).await;
        let answer = Box::pin(client.send(ReceiverStream::new(queue))).await;
        let from_source = answer
            .map_err(|it| unreachable(&it.message()))?
            .into_inner();

        let (near, far) = socket_pair().map_err(|it| unreachable(&it))?;
        let received = on_host(move || Ok(replica.receive(far, |_| {})?));

        let (to_target, events) = mpsc::channel(MESSAGES_MAX);
        let forwarding = forward(near, from_source, to_source.clone(), to_target);
        scope.spawn_until_cancelled("volume link", OnFailure::Log, Box::pin(forwarding));

        Ok(Link {
            source: order.source,
            to_source,
            events,
            received: std::sync::Mutex::new(Box::pin(received)),
        })
    }

    /// If the connection has failed, [`Link::next`] says so.
    pub(super) async fn request(&self, request: v1::SyncRequest) {
        send(&self.to_source, to_volume_source::Of::Sync(request)).await;
    }

    pub(super) async fn next(&mut self) -> Event {
        let ended = || {
            Event::Ended(TargetError::Unreachable(
                "it has ended the connection".to_owned(),
            ))
        };
        self.events.recv().await.unwrap_or_else(ended)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.events.is_closed()
    }

    /// Waits until the copy is back at its last point. Returns the error if this node has failed.
    pub(super) async fn close(self) -> Option<TargetError> {
        drop(self.events);
        let received = self
            .received
            .into_inner()
            .unwrap_or_else(|it| it.into_inner());

        match received.await {
            Ok(()) | Err(TargetError::Replica(ReplicaError::Connection(_))) => None,
            Err(error) => Some(error),
        }
    }
}

/// Returns one socket for the task, and a blocking one for the thread.
fn socket_pair() -> io::Result<(UnixStream, std::os::unix::net::UnixStream)> {
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    near.set_nonblocking(true)?;
    Ok((UnixStream::from_std(near)?, far))
}

async fn forward(
    socket: UnixStream,
    from_source: Streaming<v1::FromVolumeSource>,
    to_source: mpsc::Sender<v1::ToVolumeSource>,
    to_target: mpsc::Sender<Event>,
) {
    let (from_thread, to_thread) = socket.into_split();

    // The thread ends by itself only if it has failed, and `Link::close` returns that error.
    tokio::select! {
        () = follow_source(from_source, to_thread, &to_target) => {}
        () = forward_content(from_thread, &to_source) => {}
        () = to_target.closed() => {}
    }
}

async fn follow_source(
    mut from_source: Streaming<v1::FromVolumeSource>,
    mut to_thread: OwnedWriteHalf,
    to_target: &mpsc::Sender<Event>,
) {
    use from_volume_source::Of;

    loop {
        let message = match from_source.message().await {
            Ok(Some(message)) => message,
            Ok(None) => return,
            Err(status) => {
                let error = TargetError::Unreachable(status.message().to_owned());
                return drop(to_target.send(Event::Ended(error)).await);
            }
        };

        let event = match message.of {
            Some(Of::Content(bytes)) => match to_thread.write_all(&bytes).await {
                Ok(()) => continue,
                Err(_) => return,
            },
            Some(Of::Progress(progress)) => match progress.try_into() {
                Ok(progress) => Event::Progress(progress),
                Err(_) => continue,
            },
            Some(Of::Synced(synced)) => Event::Synced(synced),
            Some(Of::SyncNow(v1::SyncNow {})) => Event::SyncNow,
            Some(Of::Failure(text)) => Event::Failed(TargetError::Source(text)),
            Some(Of::Diverged(text)) => Event::Failed(TargetError::Diverged(text)),
            None => continue,
        };
        drop(to_target.send(event).await);
    }
}

async fn forward_content(
    mut from_thread: OwnedReadHalf,
    to_source: &mpsc::Sender<v1::ToVolumeSource>,
) {
    let mut buffer = vec![0; CONTENT_BYTES_MAX];

    while let Ok(length @ 1..) = from_thread.read(&mut buffer).await {
        send(
            to_source,
            to_volume_source::Of::Content(buffer[..length].to_vec()),
        )
        .await;
    }
}

/// If this fails, the other direction of the connection has ended too, and has the reason.
async fn send(to_source: &mpsc::Sender<v1::ToVolumeSource>, of: to_volume_source::Of) {
    drop(to_source.send(v1::ToVolumeSource { of: Some(of) }).await);
}
