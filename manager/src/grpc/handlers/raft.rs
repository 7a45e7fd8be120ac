//! The Raft service: calls between managers.

use super::joining::read_address;
use crate::cluster::ClusterHandle;
use crate::cluster::voters::{self, Admission, Learner};
use crate::grpc::access;
use crate::grpc::context::{Context, Services};
use crate::grpc::errors::{Replies, Reply, invalid};
use crate::raft::{Leadership, RaftId, RaftNode, RequestKind};
use common::id::StoreId;
use futures_util::StreamExt as _;
use proto::v1::{self, RaftHeartbeatRequest, RaftHeartbeatResponse, RaftMessage};
use runtime::tls::Caller;
use tonic::{Status, Streaming};

pub(crate) async fn append(call: &Context, request: RaftMessage) -> Reply<RaftMessage> {
    answer(call, RequestKind::Append, request).await
}

pub(crate) async fn pre_vote(call: &Context, request: RaftMessage) -> Reply<RaftMessage> {
    answer(call, RequestKind::PreVote, request).await
}

pub(crate) async fn vote(call: &Context, request: RaftMessage) -> Reply<RaftMessage> {
    answer(call, RequestKind::Vote, request).await
}

pub(crate) async fn transfer_leadership(
    call: &Context,
    request: RaftMessage,
) -> Reply<RaftMessage> {
    answer(call, RequestKind::TransferLeadership, request).await
}

async fn answer(call: &Context, kind: RequestKind, request: RaftMessage) -> Reply<RaftMessage> {
    let raft_node = recipient(call.cluster(), request.to_store)?;
    let payload = raft_node.on_request(kind, &request.payload).await;
    payload.map(response).map_err(invalid)
}

pub(crate) async fn install_snapshot(
    call: &Context,
    mut messages: Streaming<RaftMessage>,
) -> Reply<RaftMessage> {
    let header = messages.message().await?.unwrap_or_default();
    let raft_node = recipient(call.cluster(), header.to_store)?;

    let mut data = Vec::new();
    while let Some(chunk) = messages.message().await? {
        data.extend(chunk.payload);
    }

    let payload = raft_node.on_snapshot(&header.payload, data).await;
    payload.map(response).map_err(invalid)
}

pub(crate) async fn heartbeats(
    call: &Context,
    heartbeats: Streaming<RaftHeartbeatRequest>,
) -> Reply<Replies<RaftHeartbeatResponse>> {
    let services = call.services.clone();
    let caller = call.client().caller.clone();

    let responses = heartbeats.map(move |it| answer_heartbeat(&services, &caller, it));
    Ok(responses.boxed())
}

/// Checks access for each heartbeat, so that the stream ends when either side is no longer a
/// manager.
fn answer_heartbeat(
    services: &Services,
    caller: &Caller,
    heartbeat: Reply<RaftHeartbeatRequest>,
) -> Reply<RaftHeartbeatResponse> {
    let cluster = services.backend()?.cluster;
    access::check_manager(&cluster, caller)?;

    let heartbeat = heartbeat?;
    let sender = caller.member().map(|it| it.node.0);
    if sender != Some(heartbeat.leader) {
        return Err(Status::permission_denied(
            "the heartbeat names another manager",
        ));
    }
    Ok(recipient(&cluster, heartbeat.to_store)?.on_heartbeat(&heartbeat))
}

pub(crate) async fn add_learner(
    call: &Context,
    request: v1::AddLearnerRequest,
) -> Reply<v1::AddLearnerResponse> {
    let Caller::Member(member) = call.client().caller else {
        return Err(Status::unauthenticated("only managers can join Raft"));
    };

    let source = call.client().address;
    let mut address = read_address(&request.address)?;
    if request.has_other_address
        && let Some(source) = source
    {
        address.set_ip(source);
    }

    let learner = Learner {
        id: RaftId {
            node: member.node,
            store: StoreId(request.store),
        },
        membership_version: request.membership_version.map(Into::into),
        address,
        source,
        feature_level: request.feature_level,
    };

    let admission = voters::add_learner(call.cluster(), learner).await?;
    Ok(v1::AddLearnerResponse {
        is_log_outdated: admission == Admission::LogOutdated,
        has_confirmed_heartbeat: admission == Admission::RespondingMember,
        leader: match admission {
            Admission::AskLeader(address) => Some(address.to_string()),
            Admission::Member | Admission::RespondingMember | Admission::LogOutdated => None,
        },
    })
}

pub(crate) async fn get_quorum(call: &Context, _: v1::QuorumRequest) -> Reply<v1::QuorumResponse> {
    let raft_node = call.cluster().raft_node();
    let has_quorum = match raft_node.leadership() {
        Leadership::Mine { .. } => raft_node.has_quorum(),
        Leadership::Other { .. } => true,
        Leadership::Unknown => false,
    };

    Ok(v1::QuorumResponse {
        node: call.cluster().node().0,
        has_quorum,
        membership_version: raft_node.membership_version().map(Into::into),
    })
}

/// Returns this manager's Raft node, if it has the store for which a request is meant.
fn recipient(cluster: &ClusterHandle, store: u64) -> Reply<&RaftNode> {
    let raft_node = cluster.raft_node();
    let checked = raft_node.check_recipient(StoreId(store));
    checked.map_err(|error| Status::failed_precondition(error.to_string()))?;
    Ok(raft_node)
}

fn response(payload: Vec<u8>) -> RaftMessage {
    RaftMessage {
        payload,
        ..RaftMessage::default()
    }
}
