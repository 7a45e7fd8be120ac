//! The body of a request, on its way from a client to a task.

use crate::body::Error;
use crate::client::Client;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

#[derive(Debug)]
pub(crate) struct Upload {
    content: Incoming,
    /// A task that does not read must not keep the connection of the client open.
    client: Weak<Client>,
}

/// The client has sent a malformed body, or has broken it off. That is no fault of the task.
#[derive(Debug, thiserror::Error)]
#[error("the client's request body is incomplete")]
pub(crate) struct BadUpload(#[source] hyper::Error);

impl Upload {
    /// Returns `None` if the request has no body.
    pub(crate) fn new(content: Incoming, client: &Arc<Client>) -> Option<Upload> {
        if content.is_end_stream() {
            return None;
        }

        let client = Arc::downgrade(client);
        Some(Upload { content, client })
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let next = ready!(Pin::new(&mut self.content).poll_frame(context));

        if let Some(client) = self.client.upgrade() {
            client.record_progress();
        }
        Poll::Ready(next.map(|it| it.map_err(|error| BadUpload(error).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
