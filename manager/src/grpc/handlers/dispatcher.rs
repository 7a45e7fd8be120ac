//! The dispatcher service: agents open a session, report to the leader, and receive its commands.

mod messages;
mod outgoing;

use super::convert::until_error;
use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use crate::features::certificates;
use crate::grpc::access;
use crate::grpc::context::Context;
use crate::grpc::errors::{Replies, Reply, invalid};
use crate::grpc::rate_limits::{RunningCall, cost};
use crate::raft::Leadership;
use common::NodeId;
use common::cluster::MembershipVersion;
use manager_core::leader::{Input, SessionId};
use manager_core::planner::reported_state::SessionRefusal;
use manager_core::requests::joining::check_address;
use messages::Message;
use proto::metadata::{LEADER, STREAM};
use proto::v1;
use proto::v1::open_stream::Request;
use runtime::supervisor::OnFailure;
use runtime::tls::Caller;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// A node with a new address waits this long if its previous session has not ended yet.
const PING_LIMIT: Duration = Duration::from_secs(1);

static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

pub(crate) async fn session(
    call: &Context,
    mut incoming: Streaming<v1::AgentMessage>,
) -> Reply<Replies<v1::ManagerMessage>> {
    let cluster = call.cluster();
    let Some(member) = call.client().caller.member().copied() else {
        return Err(Status::unauthenticated(
            "only nodes of the cluster can open a session",
        ));
    };
    let node = member.node;
    let leader = confirmed_leader(cluster)?;
    let running = call.extensions.get::<RunningCall>();
    let running = running.cloned().unwrap_or_default();

    // An invalid hello is charged too.
    let first = incoming.message().await?.ok_or_else(messages::no_hello)?;
    let cost = cost(&first);
    let past = messages::read_past(&first);
    let hello = messages::read_hello(first);
    running.throttle(cost).await;

    let id = SessionId(NEXT_SESSION.fetch_add(1, Ordering::Relaxed));
    let hello = Box::new(hello?);
    access::check_serial(&cluster.state(), node, member.serial)?;
    access::check_key(&cluster.state(), call.client())?;
    if let Err(refusal) = check_same_history(cluster, &past) {
        let cause = SessionRefusal::NewerHistory;
        leader.send(Input::SessionRefused { node, cause }).await?;
        return Err(refusal);
    }
    if let Some(source) = call.client().address {
        let checked = check_address(&cluster.state(), node, hello.address.ip(), source);
        checked.map_err(|error| Status::permission_denied(error.to_string()))?;
    }

    if past.is_clone || is_connected_elsewhere(cluster, node, hello.address).await {
        let cause = SessionRefusal::Clone(hello.address.ip());
        leader.send(Input::SessionRefused { node, cause }).await?;
        return Err(Status::already_exists(
            "another machine is connected as this node, so one of the two is a clone: turn \
             the clone off, and restart skep on the original",
        ));
    }

    let opened = Input::SessionOpened {
        session: id,
        node,
        hello,
    };
    let commands = leader.open_session(id, opened).await?;
    if let Some(key) = call.client().key.clone() {
        certificates::revoke_earlier(cluster, member, key);
    }
    let requests = cluster.streams().connect(node, id);

    let session = Session {
        id,
        node,
        cluster: cluster.clone(),
        leader,
        running,
    };
    let task = session.run(incoming);
    cluster.scope().spawn("session", OnFailure::Log, task);

    Ok(outgoing::stream(cluster.clone(), node, commands, requests))
}

/// Returns the leader loop. The error has the address of the leader, if that is another manager.
fn confirmed_leader(cluster: &ClusterHandle) -> Reply<LeaderHandle> {
    // A replaced leader would send outdated assignments, and the agent would stop its newer tasks.
    if cluster.raft_node().is_confirmed_leader()
        && let Some(leader) = cluster.leader()
    {
        return Ok(leader);
    }

    let mut status = Status::unavailable("this manager is not the leader");
    if let Leadership::Other { address, .. } = cluster.raft_node().leadership()
        && let Ok(address) = address.to_string().parse()
    {
        status.metadata_mut().insert(LEADER, address);
    }
    Err(status)
}

/// Refuses a node that has `seen` a newer membership. It would stop its tasks, or cease to be a
/// manager, because of a state from the past.
pub(super) fn check_not_older(
    cluster: &ClusterHandle,
    seen: Option<MembershipVersion>,
) -> Reply<()> {
    let raft_node = cluster.raft_node();
    if seen <= raft_node.membership_version() {
        return Ok(());
    }

    raft_node.suspect_newer_membership(None);
    Err(state_is_older())
}

/// Also refuses a node that has seen more under the same membership. A recovery gives the cluster
/// a new membership, so the nodes follow it.
fn check_same_history(cluster: &ClusterHandle, past: &messages::Past) -> Reply<()> {
    check_not_older(cluster, past.membership_version)?;

    let has_seen_more = past
        .milestone
        .is_some_and(|it| !cluster.state().has_passed(it));
    if has_seen_more && past.membership_version == cluster.raft_node().membership_version() {
        return Err(state_is_older());
    }
    Ok(())
}

fn state_is_older() -> Status {
    Status::permission_denied(
        "this manager's state is older than what the node has seen, as if from an old disk image: \
         start the other managers, or else run `skep recover` on this one",
    )
}

/// Whether the node has a session from another address, which still answers. Two machines would
/// take the session from each other, and both would run the node's tasks.
async fn is_connected_elsewhere(
    cluster: &ClusterHandle,
    node: NodeId,
    address: SocketAddr,
) -> bool {
    if cluster
        .state()
        .node(node)
        .is_none_or(|it| it.address == address)
    {
        return false;
    }

    let ping = Request::Ping(v1::Empty {});
    cluster
        .streams()
        .ask_in_session(node, ping, PING_LIMIT)
        .await
        .is_ok()
}

/// The receiving side of a session.
struct Session {
    id: SessionId,
    node: NodeId,
    cluster: ClusterHandle,
    leader: LeaderHandle,
    running: RunningCall,
}

impl Session {
    async fn run(self, incoming: Streaming<v1::AgentMessage>) -> Result<(), !> {
        self.listen(incoming).await;

        let closed = Input::SessionClosed { session: self.id };
        if self.leader.send(closed).await.is_err() {
            tracing::debug!("the leader loop has stopped before the session");
        }
        self.cluster.streams().disconnect(self.node, self.id);
        Ok(())
    }

    /// Passes the agent's messages to the leader, until the connection or the leader loop ends.
    async fn listen(&self, mut incoming: Streaming<v1::AgentMessage>) {
        while let Some(Ok(message)) = incoming.next().await {
            let cost = cost(&message);
            let input = messages::read(self.id, message, || self.cluster.raft_node().quorum_at());
            self.running.throttle(cost).await;

            let input = match input {
                Ok(Some(Message::ForLeader(input))) => input,
                Ok(Some(Message::Answer(answer))) => {
                    self.cluster.streams().deliver(self.node, answer);
                    continue;
                }
                Ok(None) => continue,
                Err(status) => {
                    let reason = status.message();
                    tracing::warn!("an agent sent an invalid message: {reason:.200}");
                    return;
                }
            };

            if self.leader.send(input).await.is_err() {
                return;
            }
        }
    }
}

/// An agent opens the stream that this manager has requested in its session.
pub(crate) async fn attach(
    call: &Context,
    from_node: Streaming<v1::Frame>,
) -> Reply<Replies<v1::Frame>> {
    let Caller::Member(member) = call.client().caller else {
        return Err(Status::unauthenticated(
            "only nodes of the cluster can open a stream",
        ));
    };
    let Some(id) = call.header(STREAM) else {
        return Err(invalid("the stream has no ID"));
    };

    let streams = call.cluster().streams();
    match streams.attach(member.node, id, until_error(from_node)) {
        Some(to_node) => Ok(Box::pin(ReceiverStream::new(to_node).map(Ok))),
        None => Err(Status::cancelled("the client has cancelled the request")),
    }
}
