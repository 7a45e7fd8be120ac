//! Rate limits for workers and former nodes. Each has a token bucket that gains one
//! second per second. `runtime::net` limits callers without a certificate.

use super::access::{self, Rule};
use super::errors::Reply;
use super::local_role::LocalRole;
use common::NodeId;
use http::Request;
use http_body_util::BodyExt as _;
use proto::v1::{self, agent_message::Of};
use runtime::net::Client;
use runtime::net::quota::{Permit, Quota};
use runtime::tls::Caller;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;

/// The size limit of requests for certificates, and of all requests that are forwarded for a node.
pub(super) const NODE_REQUEST_BYTES_MAX: usize = 4 << 10;

/// The calls of one node at the same time. Each can make the manager buffer one message. They are
/// more than a node may have streams, so that users' commands never keep it from opening a session.
const CALLS_MAX: usize = 80;
const CALL_COST: Duration = Duration::from_millis(10);
/// The cost of anything that may become a Raft log entry without a user's request.
const WRITE_COST: Duration = Duration::from_millis(500);
const MESSAGE_COST: Duration = Duration::from_millis(2);
const BYTE_COST: Duration = Duration::from_micros(1);

#[derive(Debug, Clone)]
pub(super) struct RateLimits {
    of_nodes: Quota<NodeId>,
}

/// A guard that counts a call as running until all clones are dropped. It has no permit if the
/// caller has no limits.
#[derive(Debug, Clone, Default)]
pub(super) struct RunningCall(Option<Arc<Permit>>);

impl RateLimits {
    pub(super) fn new() -> RateLimits {
        RateLimits {
            of_nodes: Quota::new(CALLS_MAX),
        }
    }

    /// Waits until the caller's bucket allows the call, and attaches the result to the request.
    /// Calls without a rule count too.
    pub(super) async fn admit(
        &self,
        request: &mut Request<Body>,
        rule: Option<&Rule>,
        local_role: &LocalRole,
    ) -> Reply<RunningCall> {
        let caller = &Client::of(request.extensions()).caller;
        let node = match caller.member() {
            Some(member) if !is_manager(local_role, caller) => member.node,
            Some(_) | None => return Ok(RunningCall(None)),
        };
        let Some(permit) = self.of_nodes.acquire(node) else {
            return Err(Status::resource_exhausted("too many calls; try again"));
        };

        let is_expensive = rule.is_some_and(|it| it.is_expensive);
        let cost = if is_expensive { WRITE_COST } else { CALL_COST };
        permit.throttle(cost).await;

        let call = RunningCall(Some(Arc::new(permit)));
        request.extensions_mut().insert(call.clone());
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = call.clone().attach_to(body);
        Ok(call)
    }
}

fn is_manager(local_role: &LocalRole, caller: &Caller) -> bool {
    let LocalRole::Manager(backend) = local_role else {
        return false;
    };
    access::check_manager(&backend.cluster, caller).is_ok()
}

impl RunningCall {
    /// Keeps the call running for as long as the body exists, because a stream outlives its
    /// handler.
    pub(super) fn attach_to(self, body: Body) -> Body {
        let RunningCall(Some(permit)) = self else {
            return body;
        };
        Body::new(body.map_err(move |error| {
            let _held = &permit;
            error
        }))
    }

    pub(super) async fn throttle(&self, cost: Duration) {
        if let Some(permit) = &self.0 {
            permit.throttle(cost).await;
        }
    }
}

/// Returns the cost of a message in an agent's session.
pub(super) fn cost(message: &v1::AgentMessage) -> Duration {
    let base = match message.of {
        Some(Of::Hello(_) | Of::Description(_) | Of::Disconnect(_)) => WRITE_COST,
        Some(
            Of::Heartbeat(_)
            | Of::TaskReports(_)
            | Of::Images(_)
            | Of::Volumes(_)
            | Of::Paths(_)
            | Of::Replications(_)
            | Of::Answer(_)
            | Of::OtherWriters(_)
            | Of::Primary(_)
            | Of::Network(_)
            | Of::Traffic(_)
            | Of::Loads(_),
        )
        | None => MESSAGE_COST,
    };

    let bytes = u32::try_from(proto::limits::size(message)).unwrap_or(u32::MAX);
    base + BYTE_COST * bytes
}
