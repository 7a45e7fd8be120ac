//! Ends calls that are in progress: when their leader is lost, or their operator is removed.

use crate::grpc::local_role::LocalRole;
use common::OperatorId;
use futures_util::stream::poll_fn;
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use manager_core::state::State;
use runtime::tls::Caller;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::watch;
use tonic::{Status, body::Body};

/// Ends the body with `status` when `end` resolves.
pub(crate) fn cut_off(
    mut body: Body,
    end: impl Future<Output = ()> + Send + 'static,
    status: Status,
) -> Body {
    // `None` after the error was sent.
    let mut end = Some(Box::pin(end));
    Body::new(StreamBody::new(poll_fn(move |context| {
        let Some(waiting) = &mut end else {
            return Poll::Ready(None);
        };
        if waiting.as_mut().poll(context).is_pending() {
            return Pin::new(&mut body).poll_frame(context);
        }
        end = None;
        let mut trailers = http::HeaderMap::new();
        // Without this status, the client would only see a broken stream.
        drop(status.add_header(&mut trailers));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    })))
}

/// Also for requests: an operator could begin a call, and send the rest after its removal.
#[derive(Clone)]
pub(crate) struct Revocation(Option<(OperatorId, watch::Receiver<Arc<State>>)>);

impl Revocation {
    pub(crate) fn of(caller: &Caller, local_role: &LocalRole) -> Revocation {
        let (Caller::Operator(operator), LocalRole::Manager(manager)) = (caller, local_role) else {
            return Revocation(None);
        };
        Revocation(Some((*operator, manager.feed().states())))
    }

    pub(crate) fn attach_to(&self, body: Body) -> Body {
        let Some((operator, mut states)) = self.0.clone() else {
            return body;
        };
        let removed =
            async move { drop(states.wait_for(|it| it.operator(operator).is_none()).await) };
        cut_off(
            body,
            removed,
            Status::permission_denied(crate::grpc::access::OPERATOR_REMOVED),
        )
    }
}
