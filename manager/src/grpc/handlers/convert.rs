//! Conversions that several handlers need.

use crate::features::risks::Confirmation;
use crate::grpc::errors::{Replies, Reply, invalid};
use common::{Name, ServiceId};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use proto::convert::Malformed;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

pub(super) fn read_spec<W, T: TryFrom<W, Error = Malformed>>(spec: Option<W>) -> Reply<T> {
    let spec = spec.ok_or_else(|| invalid("no specification"))?;
    Ok(T::try_from(spec)?)
}

pub(super) fn read_name(name: &str) -> Reply<Name> {
    name.parse().map_err(invalid)
}

pub(super) fn read_names(names: &[String]) -> Reply<Vec<Name>> {
    names.iter().map(|it| read_name(it)).collect()
}

pub(super) fn confirmation(is_confirmed: bool) -> Confirmation {
    if is_confirmed {
        Confirmation::Given
    } else {
        Confirmation::Missing
    }
}

pub(super) fn service_ids(services: impl IntoIterator<Item = ServiceId>) -> Vec<u64> {
    services.into_iter().map(|it| it.0).collect()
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
