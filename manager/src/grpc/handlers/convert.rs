//! Conversions that several handlers need.

use crate::grpc::errors::{Replies, Reply, invalid};
use common::Name;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

pub(super) fn read_name(name: &str) -> Reply<Name> {
    name.parse().map_err(invalid)
}

/// Returns the messages of a request, which end when the connection fails.
pub(super) fn until_error<T: Send + 'static>(messages: Streaming<T>) -> BoxStream<'static, T> {
    tokio_stream::StreamExt::map_while(messages, Result::ok).boxed()
}

/// Streams the output of a feature to the client.
pub(super) fn replies<T, E>(output: mpsc::Receiver<Result<T, E>>) -> Replies<T>
where
    T: Send + 'static,
    E: Into<Status> + Send + 'static,
{
    ReceiverStream::new(output)
        .map(|it| it.map_err(E::into))
        .boxed()
}
