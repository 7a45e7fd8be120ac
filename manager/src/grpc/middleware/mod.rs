//! The middleware of all gRPC calls: checks access, and forwards calls to the leader if needed.

mod cut_off;
pub(crate) mod rate_limits;

use crate::grpc::access::{self, Access, CallTarget};
use crate::grpc::local_role::LocalRole;
use crate::grpc::middleware::cut_off::{Revocation, cut_off};
use crate::grpc::middleware::rate_limits::RateLimits;
use crate::raft::{ChannelKind, Leadership, ProposeError, RaftNode};
use bytes::Bytes;
use common::NodeId;
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use manager_core::state::{State, lookup};
use proto::metadata::STALE;
use runtime::autolock;
use runtime::net::{Client, user_name};
use runtime::tls::Caller;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{BoxError, Layer, Service, ServiceExt};

/// Marks a forwarded call, which no manager forwards again.
const FORWARDED: &str = "skep-forwarded";
/// The node on which the user ran the command. `self` in a command means this node.
pub const CONTACTED_NODE: &str = "skep-asked";
/// The user that has run the command, such as `pi@rasp1`.
pub const AUTHOR: &str = "skep-author";
/// Marks the calls of a read-only operator.
pub const READ_ONLY: &str = "skep-read-only";
/// The node for which a manager forwards a call.
pub const ON_BEHALF: &str = "skep-on-behalf";
/// The serial number of that node's certificate.
pub const SERIAL: &str = "skep-serial";

/// How long a call waits for a leader before it fails.
const LEADER_WAIT: Duration = Duration::from_millis(2_800);
const LEADER_POLL_PERIOD: Duration = Duration::from_millis(100);
const START_WAIT: Duration = Duration::from_secs(5);
/// How long to wait for the response of a leader that has just been replaced.
const LATE_RESPONSE_LIMIT: Duration = Duration::from_millis(300);
/// The size limit of a forwarded request.
const REQUEST_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone)]
pub struct MiddlewareLayer {
    pub(crate) roles: watch::Receiver<LocalRole>,
    pub(crate) limits: RateLimits,
}

impl<S> Layer<S> for MiddlewareLayer {
    type Service = Middleware<S>;
    fn layer(&self, inner: S) -> Middleware<S> {
        Middleware {
            layer: self.clone(),
            inner,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Middleware<S> {
    layer: MiddlewareLayer,
    inner: S,
}

type ResponseFuture<E> = Pin<Box<dyn Future<Output = Result<Response<Body>, E>> + Send>>;

impl<S> Service<Request<Body>> for Middleware<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // Call the instance that `poll_ready` prepared, and keep the clone for the next call.
        let spare = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, spare);
        let MiddlewareLayer { roles, limits } = self.layer.clone();
        Box::pin(async move {
            let local_role = local_role(roles).await;
            let call = match limits.admit(&mut request, &local_role).await {
                Ok(call) => call,
                Err(status) => return Ok(status.into_http()),
            };
            let revocation = Revocation::of(&Client::of(request.extensions()).caller, &local_role);
            let response =
                match admit(&local_role, request.map(|it| revocation.attach_to(it))).await {
                    Ok(Admitted::Local { request, stale }) => {
                        let mut response = inner.oneshot(request).await?;
                        if let Some(reason) = stale {
                            response
                                .headers_mut()
                                .insert(STALE, HeaderValue::from_static(reason));
                        }
                        response
                    }
                    Ok(Admitted::Forwarded(response)) => response,
                    Err(status) => return Ok(status.into_http()),
                };
            Ok(response.map(|it| call.attach_to(revocation.attach_to(it))))
        })
    }
}

/// Waits until the daemon has loaded its role from disk, which usually takes a moment.
async fn local_role(mut roles: watch::Receiver<LocalRole>) -> LocalRole {
    let loaded = roles.wait_for(|it| !matches!(it, LocalRole::Starting));
    match tokio::time::timeout(START_WAIT, loaded).await {
        Ok(Ok(local_role)) => local_role.clone(),
        Ok(Err(_)) | Err(_) => LocalRole::Starting,
    }
}

/// Where an accepted call is handled.
enum Admitted {
    Local {
        request: Request<Body>,
        stale: Option<&'static str>,
    },
    Forwarded(Response<Body>),
}

async fn admit(local_role: &LocalRole, mut request: Request<Body>) -> Result<Admitted, Status> {
    let path = request.uri().path().to_owned();
    let Some((access, mut route)) = access::rule(&path) else {
        let text = format!("this version of skep does not support the call {path}");
        return Err(Status::unimplemented(text));
    };
    let Client { caller, user, .. } = Client::of(request.extensions()).clone();
    let (call, only_reads) = (
        path.trim_start_matches("/skep.v1."),
        access::only_reads(&path),
    );
    if let Some(user) = user.filter(|_| !only_reads) {
        tracing::info!(user, call, "audit");
    }
    let manager = match (access, local_role) {
        (Access::Socket, _) => {
            access::check(access, &caller, &State::default(), |_| false)?;
            return Ok(Admitted::Local {
                request,
                stale: None,
            });
        }
        (_, LocalRole::Manager(manager)) => manager,
        (_, LocalRole::Starting) => return Err(Status::unavailable(STARTING)),
        (_, LocalRole::FailedManager { reason }) => {
            return Err(Status::unavailable(format!(
                "this manager has stopped: {reason}"
            )));
        }
        (_, LocalRole::Locked) => return Err(Status::failed_precondition(autolock::LOCKED)),
        (_, LocalRole::None) => return Err(Status::failed_precondition(NOT_A_MEMBER)),
        (_, LocalRole::Worker { managers }) => {
            return Err(Status::failed_precondition(worker_error(managers)));
        }
    };
    let raft_node = manager.raft_node();
    let state = raft_node.feed.state();
    let author = author(
        &state,
        manager.node,
        Client::of(request.extensions()),
        &path,
    )?;
    if matches!(caller, Caller::Operator(_)) && !only_reads {
        tracing::info!(operator = author, call, "audit");
        // Without a leader, this manager cannot know whether the operator was removed.
        if route == CallTarget::LeaderOrStale {
            route = CallTarget::Leader;
        }
    }
    access::check(access, &caller, &state, |it| manager.is_raft_peer(it))?;
    let is_forwarded = request.headers().contains_key(FORWARDED) && is_manager(&caller);
    if is_forwarded {
        // A demoted manager may still have a manager certificate, so check its role in the state.
        access::check(Access::Managers, &caller, &state, |_| false)?;
    } else {
        set_headers(&mut request, manager.node, &caller, author);
        if is_read_only(&state, &caller) {
            request
                .headers_mut()
                .insert(READ_ONLY, HeaderValue::from_static("true"));
        }
    }
    let leads = matches!(raft_node.leadership(), Leadership::Mine { .. });
    let is_unknown = |node| state.node(node).is_none() && !state.was_removed(node);
    if leads
        && access != Access::Unauthenticated
        && caller.member().is_some_and(|it| is_unknown(it.node))
    {
        return Err(Status::permission_denied(UNKNOWN_NODE));
    }
    if route != CallTarget::Local && !leads {
        return forward_to_leader(raft_node, request, route).await;
    }
    let is_stale = route == CallTarget::LeaderOrStale && !raft_node.is_confirmed_leader();
    Ok(Admitted::Local {
        request,
        stale: is_stale.then_some(LEADER_WITHOUT_QUORUM),
    })
}

/// The name of the user for the event log. Refuses operators that may not make the call.
fn author(
    state: &State,
    me: NodeId,
    client: &Client,
    path: &str,
) -> Result<Option<String>, Status> {
    if let Caller::Operator(operator) = client.caller {
        return access::check_operator(state, operator, path).map(Some);
    }
    let user = client.user.filter(|_| !access::only_reads(path));
    Ok(user.map(|it| format!("{}@{}", user_name(it), lookup::node_name(state, me))))
}

fn is_read_only(state: &State, caller: &Caller) -> bool {
    let Caller::Operator(operator) = caller else {
        return false;
    };
    state
        .operator(*operator)
        .is_some_and(|(_, it)| it.is_read_only)
}

const UNKNOWN_NODE: &str = "the cluster has no record of this node, as after a restore from an \
     older backup: run `skep leave --force`, then join again";
const STARTING: &str = "skep is still starting on this machine: try again in a moment";
const NOT_A_MEMBER: &str = "this machine is not a member of a cluster: create one with \
     `skep init`, or join one with `skep join`";
const LEADER_WITHOUT_QUORUM: &str = "no quorum: this data may be out of date";
const LEADER_LOST: &str = "the connection to the leader was lost";
const NO_LEADER_STALE: &str = "no leader responds: this data may be out of date";

fn worker_error(managers: &[String]) -> String {
    let hosts = if managers.is_empty() {
        String::new()
    } else {
        format!(" ({})", managers.join(", "))
    };
    format!("this node is a worker: run the command on a manager{hosts}")
}

fn is_manager(caller: &Caller) -> bool {
    match caller {
        Caller::Member(member) => member.role == common::node::Role::Manager,
        Caller::Local | Caller::Unknown | Caller::Expired(_) | Caller::Operator(_) => false,
    }
}

/// Replaces the internal headers, so that callers cannot forge them.
fn set_headers(request: &mut Request<Body>, me: NodeId, caller: &Caller, author: Option<String>) {
    let headers = request.headers_mut();
    headers.remove(AUTHOR);
    if let Some(author) = author.and_then(|it| HeaderValue::from_str(&it).ok()) {
        headers.insert(AUTHOR, author);
    }
    headers.remove(READ_ONLY);
    headers.remove(FORWARDED);
    headers.remove(ON_BEHALF);
    headers.remove(SERIAL);
    let value = |id: NodeId| HeaderValue::from_str(&id.to_string()).expect("an ID is ASCII");
    headers.insert(CONTACTED_NODE, value(me));
    if let Some(member) = caller.member() {
        headers.insert(ON_BEHALF, value(member.node));
        headers.insert(SERIAL, member.serial.into());
    }
}

/// Forwards the call to the leader. If there is none, waits a while for one to be elected. If this
/// manager becomes the leader, it handles the call itself.
async fn forward_to_leader(
    raft_node: &RaftNode,
    request: Request<Body>,
    route: CallTarget,
) -> Result<Admitted, Status> {
    let deadline = Instant::now() + LEADER_WAIT;
    let mut request = ForwardedRequest::read(request, route).await?;
    loop {
        let error = match raft_node.leadership() {
            Leadership::Mine { .. } => {
                return Ok(Admitted::Local {
                    request: request.next_attempt(),
                    stale: None,
                });
            }
            // The sender has assumed that this manager is the leader.
            Leadership::Other { .. } if request.parts.headers.contains_key(FORWARDED) => {
                return Err(ProposeError::NotLeader.into());
            }
            Leadership::Other { node, address } => {
                match forward(raft_node, (node, address), &mut request).await {
                    Ok(response) => return Ok(Admitted::Forwarded(response)),
                    Err(error) => error,
                }
            }
            Leadership::Unknown => ForwardError::NotSent,
        };
        match error {
            ForwardError::Interrupted(detail) if route == CallTarget::Leader => {
                return Err(leader_disconnected(&detail));
            }
            ForwardError::Interrupted(_) if route == CallTarget::LeaderStream => {
                return Err(Status::unavailable(LEADER_LOST));
            }
            ForwardError::Interrupted(_) | ForwardError::NotSent => {}
        }
        if Instant::now() >= deadline {
            if route != CallTarget::LeaderOrStale {
                return Err(no_leader(raft_node));
            }
            let request = request.next_attempt();
            return Ok(Admitted::Local {
                request,
                stale: Some(NO_LEADER_STALE),
            });
        }
        tokio::time::sleep(LEADER_POLL_PERIOD).await;
    }
}

/// A request for the leader, which may take several attempts.
struct ForwardedRequest {
    parts: http::request::Parts,
    body: RequestBody,
}

enum RequestBody {
    /// Read completely, so that it can be sent again.
    Whole(Bytes),
    /// Empty after the first attempt.
    Stream(Body),
}

impl ForwardedRequest {
    async fn read(request: Request<Body>, route: CallTarget) -> Result<Self, Status> {
        let (parts, body) = request.into_parts();
        let body = match route {
            CallTarget::LeaderStream => RequestBody::Stream(body),
            CallTarget::Local | CallTarget::LeaderOrStale | CallTarget::Leader => {
                let is_of_node = parts.headers.contains_key(ON_BEHALF);
                let bytes_max = if is_of_node {
                    crate::grpc::CA_BYTES_MAX
                } else {
                    REQUEST_BYTES_MAX
                };
                let body = Limited::new(body, bytes_max).collect().await;
                let invalid = |error: BoxError| Status::invalid_argument(error.to_string());
                RequestBody::Whole(body.map_err(invalid)?.to_bytes())
            }
        };
        Ok(ForwardedRequest { parts, body })
    }

    fn next_attempt(&mut self) -> Request<Body> {
        let body = match &mut self.body {
            RequestBody::Whole(bytes) => Body::new(Full::new(bytes.clone())),
            RequestBody::Stream(body) => std::mem::take(body),
        };
        Request::from_parts(self.parts.clone(), body)
    }
}

/// Why a forwarded call has no response.
enum ForwardError {
    /// The leader did not receive the call.
    NotSent,
    /// The leader disconnected or stopped responding. It may have executed the call.
    Interrupted(String),
}

async fn forward(
    raft_node: &RaftNode,
    (leader, address): (NodeId, SocketAddr),
    request: &mut ForwardedRequest,
) -> Result<Response<Body>, ForwardError> {
    let channels = &raft_node.channels;
    let is_stream = matches!(request.body, RequestBody::Stream(_));
    let channel = match is_stream {
        true => channels.dedicated_channel(leader, address).await,
        false => channels.channel(leader, address, ChannelKind::Calls).await,
    };
    let channel = channel.map_err(|error| {
        tracing::debug!(%error, %leader, "cannot connect to the leader");
        ForwardError::NotSent
    })?;
    let mut request = request.next_attempt();
    request
        .headers_mut()
        .insert(FORWARDED, HeaderValue::from_static("1"));
    let error = tokio::select! {
        answer = call(channel, request, is_stream) => match answer {
            Ok(response) if is_stream => {
                let raft_node = raft_node.clone();
                let lost = async move { until_lost(&raft_node, leader).await };
                return Ok(response.map(|it| cut_off(it, lost, Status::unavailable(LEADER_LOST))));
            }
            Ok(response) => return Ok(response),
            // The client must send a stream again.
            Err(error) if is_stream || runtime::net::may_have_arrived(&*error) => {
                ForwardError::Interrupted(error.to_string())
            }
            Err(_) => ForwardError::NotSent,
        },
        () = until_lost(raft_node, leader) => {
            ForwardError::Interrupted("it stopped responding".to_owned())
        }
    };
    channels.drop_channel(leader, ChannelKind::Calls);
    Err(error)
}

/// Reads the whole response unless it is a stream. Otherwise a caller that does not read would
/// block the connection to the leader, which all calls share.
async fn call(
    channel: Channel,
    request: Request<Body>,
    is_stream: bool,
) -> Result<Response<Body>, BoxError> {
    let (parts, body) = channel.oneshot(request).await?.into_parts();
    let body = if is_stream {
        body
    } else {
        Body::new(body.collect().await?)
    };
    Ok(Response::from_parts(parts, body))
}

/// Resolves shortly after `leader` has lost the leadership. Raft's heartbeats show this even if the
/// machine lost its power and could not close the connection.
async fn until_lost(raft_node: &RaftNode, leader: NodeId) {
    while matches!(raft_node.leadership(), Leadership::Other { node, .. } if node == leader) {
        tokio::time::sleep(LEADER_POLL_PERIOD).await;
    }
    tokio::time::sleep(LATE_RESPONSE_LIMIT).await;
}

fn leader_disconnected(detail: &str) -> Status {
    Status::unavailable(format!(
        "the leader did not confirm the change ({detail}), but may have made it. Check before you \
         repeat it"
    ))
}

fn no_leader(raft_node: &RaftNode) -> Status {
    let voters = raft_node.voters().voters.len();
    let needed = voters / 2 + 1;
    Status::unavailable(format!(
        "no quorum: {needed} of {voters} managers must run and reach each other to elect a leader. \
         Start the missing managers; `skep node ls` shows their last known status. If they are \
         lost for good, run `skep init --force-new-cluster`"
    ))
}
