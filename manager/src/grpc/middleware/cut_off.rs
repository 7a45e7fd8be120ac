//! Ends calls that are in progress: when their leader is lost, or their operator is removed.

use crate::grpc::access::OPERATOR_REMOVED;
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
pub(super) fn cut_off(
    mut body: Body,
    end: impl Future<Output = ()> + Send + 'static,
    status: Status,
) -> Body {
    // This becomes `None` when the status is sent.
    let mut end = Some(Box::pin(end));

    let frames = poll_fn(move |context| {
        let Some(waiting) = &mut end else {
            return Poll::Ready(None);
        };
        if waiting.as_mut().poll(context).is_pending() {
            return Pin::new(&mut body).poll_frame(context);
        }
        end = None;

        // Without this status, the client would only see a broken stream.
        let mut trailers = http::HeaderMap::new();
        drop(status.add_header(&mut trailers));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    });
    Body::new(StreamBody::new(frames))
}

/// Cuts off the bodies of an operator's call when the operator is removed. That includes the
/// request: an operator could begin a call, and send the rest after its removal.
#[derive(Clone)]
pub(super) enum Revocation {
    Never,
    OnRemoval {
        operator: OperatorId,
        states: watch::Receiver<Arc<State>>,
    },
}

impl Revocation {
    pub(super) fn of(caller: &Caller, local_role: &LocalRole) -> Revocation {
        match (caller, local_role) {
            (Caller::Operator(operator), LocalRole::Manager(backend)) => Revocation::OnRemoval {
                operator: *operator,
                states: backend.cluster.states(),
            },
            _ => Revocation::Never,
        }
    }

    pub(super) fn attach_to(&self, body: Body) -> Body {
        let Revocation::OnRemoval {
            operator,
            mut states,
        } = self.clone()
        else {
            return body;
        };

        let removed = async move {
            drop(states.wait_for(|it| it.operator(operator).is_none()).await);
        };
        cut_off(body, removed, Status::permission_denied(OPERATOR_REMOVED))
    }
}
