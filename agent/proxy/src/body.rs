//! The body of an answer. That of a task is passed on frame by frame, without a buffer.

use crate::backend::Exchange;
use crate::client::OpenRequest;
use agent_core::proxy::TargetState;
use bytes::Bytes;
use common::TaskId;
use futures_util::future::BoxFuture;
use http_body::{Frame, SizeHint};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct Body {
    content: Either<Incoming, Full<Bytes>>,
    exchange: Option<Exchange>,
    pub(crate) request: Option<OpenRequest>,
    /// The task that has answered.
    pub(crate) task: Option<TaskId>,
    /// The body is cut off when its backend has this state, or a later one.
    ends_at: TargetState,
    /// It exists only once the body had to wait, which most never do.
    ending: Option<BoxFuture<'static, ()>>,
}

impl Body {
    pub(crate) fn of_text(text: String) -> Body {
        Body {
            content: Either::Right(text.into()),
            task: None,
            exchange: None,
            request: None,
            ends_at: TargetState::Lost,
            ending: None,
        }
    }

    /// An endless body would keep its task from stopping. Its client connects again by itself.
    pub(crate) fn of_task(content: Incoming, exchange: Exchange, is_endless: bool) -> Body {
        Body {
            content: Either::Left(content),
            task: Some(exchange.backend.key.task),
            exchange: Some(exchange),
            request: None,
            ends_at: if is_endless {
                TargetState::Draining
            } else {
                TargetState::Lost
            },
            ending: None,
        }
    }

    fn poll_ending(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(exchange) = &self.exchange else {
            return Poll::Pending;
        };

        let ends_at = self.ends_at;
        let ending = self.ending.get_or_insert_with(|| {
            let backend = Arc::clone(&exchange.backend);
            Box::pin(async move { backend.wait_for(|it| it >= ends_at).await })
        });
        let polled = ending.as_mut().poll(context);

        if polled.is_ready() {
            self.ending = None;
        }
        polled
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let polled = Pin::new(&mut self.content).poll_frame(context);

        if polled.is_ready()
            && let Some(request) = &self.request
        {
            request.client.record_progress();
        }
        if polled.is_pending() && self.poll_ending(context).is_ready() {
            let error = io::Error::from(io::ErrorKind::ConnectionAborted);
            return Poll::Ready(Some(Err(error.into())));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
