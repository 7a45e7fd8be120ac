//! Rate limits for workers, former nodes and operators. Each has a token bucket that gains one
//! second per second. `runtime::net` limits callers without a certificate.

use crate::grpc::access::{self, Access};
use crate::grpc::local_role::LocalRole;
use common::{NodeId, OperatorId};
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

/// At the same time. Each call can make the manager buffer one message. More than a node may
/// have streams, so that users' commands never keep it from opening a session.
const CALLS_MAX: usize = 80;
/// Fewer than a node may have streams, so that one operator cannot use them up.
const OPERATOR_CALLS_MAX: usize = 40;
const CALL_COST: Duration = Duration::from_millis(10);
/// For anything that may become a Raft log entry without a user's request.
const WRITE_COST: Duration = Duration::from_millis(500);
const MESSAGE_COST: Duration = Duration::from_millis(2);
const BYTE_COST: Duration = Duration::from_micros(1);

#[derive(Debug, Clone)]
pub(crate) struct RateLimits {
    of_nodes: Quota<NodeId>,
    of_operators: Quota<OperatorId>,
}

/// Counts as a running call until all clones are dropped. `None`: the caller has no limits.
#[derive(Debug, Clone, Default)]
pub(crate) struct Call(Option<Arc<Permit>>);

impl RateLimits {
    pub(crate) fn new() -> RateLimits {
        RateLimits {
            of_nodes: Quota::new(CALLS_MAX),
            of_operators: Quota::new(OPERATOR_CALLS_MAX),
        }
    }

    pub(crate) async fn admit(
        &self,
        request: &mut Request<Body>,
        local_role: &LocalRole,
    ) -> Result<Call, Status> {
        let is_manager = |caller| {
            let LocalRole::Manager(manager) = local_role else {
                return false;
            };
            access::check(Access::Managers, caller, &manager.state(), |it| {
                manager.is_raft_peer(it)
            })
            .is_ok()
        };
        let caller = &Client::of(request.extensions()).caller;
        let permit = match (caller, caller.member()) {
            (Caller::Operator(operator), _) => self.of_operators.acquire(*operator),
            (_, Some(member)) if !is_manager(caller) => self.of_nodes.acquire(member.node),
            _ => return Ok(Call(None)),
        };
        let permit =
            permit.ok_or_else(|| Status::resource_exhausted("too many calls; try again"))?;
        // This call makes the leader look at the images of all nodes.
        let is_expensive = request.uri().path().ends_with("/ListUnusedImages");
        permit
            .throttle(if is_expensive { WRITE_COST } else { CALL_COST })
            .await;
        let call = Call(Some(Arc::new(permit)));
        request.extensions_mut().insert(call.clone());
        *request.body_mut() = call.clone().attach_to(std::mem::take(request.body_mut()));
        Ok(call)
    }
}

impl Call {
    /// A stream outlives its handler.
    pub(crate) fn attach_to(self, body: Body) -> Body {
        let Call(Some(permit)) = self else {
            return body;
        };
        Body::new(body.map_err(move |error| {
            let _held = &permit;
            error
        }))
    }

    pub(crate) async fn throttle(&self, cost: Duration) {
        if let Some(permit) = &self.0 {
            permit.throttle(cost).await;
        }
    }
}

pub(crate) fn cost(message: &v1::AgentMessage) -> Duration {
    let base = match message.of {
        Some(Of::Hello(_) | Of::Description(_) | Of::Disconnect(_)) => WRITE_COST,
        Some(
            Of::Heartbeat(_)
            | Of::TaskReports(_)
            | Of::Images(_)
            | Of::Volumes(_)
            | Of::Paths(_)
            | Of::Loads(_),
        )
        | None => MESSAGE_COST,
    };
    base + BYTE_COST * u32::try_from(proto::limits::size(message)).unwrap_or(u32::MAX)
}
