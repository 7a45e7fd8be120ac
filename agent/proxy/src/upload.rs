//! The body of a request, on its way from a client to a task.

use crate::body::Error;
use crate::http2::QueuedBody;
use crate::server::OpenRequest;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::Either;
use hyper::body::Incoming;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

#[derive(Debug)]
pub(crate) struct Upload {
    content: Either<Incoming, QueuedBody>,
    /// A task that does not read must not keep the connection of the client open.
    request: Weak<OpenRequest>,
}

impl Upload {
    /// Returns `None` if the request has no body.
    pub(crate) fn new(
        content: Either<Incoming, QueuedBody>,
        request: &Arc<OpenRequest>,
    ) -> Option<Upload> {
        if content.is_end_stream() {
            return None;
        }

        let request = Arc::downgrade(request);
        Some(Upload { content, request })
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

        if let Some(Ok(frame)) = &next
            && let Some(request) = self.request.upgrade()
        {
            request.record_uploaded(frame);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
