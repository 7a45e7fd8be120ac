//! The Raft service: calls between managers.

use crate::grpc::Services;
use crate::grpc::access::{self, Access};
use crate::raft::Leadership;
use proto::v1;
use proto::v1::raft_server::Raft;
use runtime::codec::CodecError;
use runtime::net::Client;
use runtime::tls::Caller;
use std::pin::Pin;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

type Answer<T> = Result<Response<T>, Status>;
type Message = v1::RaftMessage;

fn answer(payload: Result<Vec<u8>, CodecError>) -> Answer<Message> {
    match payload {
        Ok(payload) => Ok(Response::new(v1::RaftMessage { payload })),
        Err(error) => Err(Status::invalid_argument(error.to_string())),
    }
}

#[tonic::async_trait]
impl Raft for Services {
    async fn append(&self, request: Request<Message>) -> Answer<Message> {
        answer(
            self.manager()?
                .raft_node()
                .on_append(&request.get_ref().payload)
                .await,
        )
    }

    async fn vote(&self, request: Request<Message>) -> Answer<Message> {
        answer(
            self.manager()?
                .raft_node()
                .on_vote(&request.get_ref().payload)
                .await,
        )
    }

    async fn install_snapshot(&self, request: Request<Message>) -> Answer<Message> {
        answer(
            self.manager()?
                .raft_node()
                .on_snapshot(&request.get_ref().payload)
                .await,
        )
    }

    type HeartbeatsStream =
        Pin<Box<dyn Stream<Item = Result<v1::RaftHeartbeatResponse, Status>> + Send>>;

    async fn heartbeats(
        &self,
        request: Request<Streaming<v1::RaftHeartbeatRequest>>,
    ) -> Answer<Self::HeartbeatsStream> {
        let services = self.clone();
        let caller = Client::of(request.extensions()).caller.clone();
        // Checks each heartbeat, so that the stream ends when either side is no longer a manager.
        let answers = request.into_inner().map(move |heartbeat| {
            let manager = services.manager()?;
            access::check(Access::Managers, &caller, &manager.state(), |it| {
                manager.is_raft_peer(it)
            })?;
            let heartbeat = heartbeat?;
            if caller
                .member()
                .is_none_or(|it| it.node.0 != heartbeat.leader)
            {
                return Err(Status::permission_denied(
                    "the heartbeat names another manager",
                ));
            }
            Ok(manager.raft_node().on_heartbeat(&heartbeat))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn pre_vote(&self, request: Request<v1::PreVoteRequest>) -> Answer<v1::PreVoteResponse> {
        Ok(Response::new(
            self.manager()?.raft_node().on_pre_vote(request.get_ref()),
        ))
    }

    async fn add_learner(
        &self,
        request: Request<v1::AddLearnerRequest>,
    ) -> Answer<v1::AddLearnerResponse> {
        let Caller::Member(member) = Client::of(request.extensions()).caller else {
            return Err(Status::unauthenticated("only managers can join Raft"));
        };
        let (state, voters) = self
            .manager()
            .map(|it| (it.state(), it.raft_node().voters().voters))?;
        // New features wait only for managers that have reported their version.
        if state
            .node(member.node)
            .is_some_and(|it| !it.has_connected())
        {
            return Err(Status::unavailable(
                "the agent of this manager has not connected yet",
            ));
        }
        let levels = voters
            .iter()
            .filter_map(|it| Some(state.node(*it)?.description.feature_level));
        if levels.min() > Some(request.get_ref().feature_level) {
            return Err(Status::failed_precondition(
                "the other managers are newer: upgrade skep",
            ));
        }
        let given = &request.get_ref().address;
        let address = given
            .parse()
            .map_err(|_| Status::invalid_argument(format!("`{given}` is not an address")))?;
        let added = self
            .manager()?
            .raft_node()
            .add_learner(member.node, address)
            .await;
        added.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(v1::AddLearnerResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Answer<v1::RemoveMemberResponse> {
        self.manager()?
            .remove_from_raft(crate::grpc::handlers::ca::member(&request)?)
            .await?;
        Ok(Response::new(v1::RemoveMemberResponse {}))
    }

    async fn get_quorum(&self, _: Request<v1::QuorumRequest>) -> Answer<v1::QuorumResponse> {
        let manager = self.manager()?;
        let has_quorum = match manager.raft_node().leadership() {
            Leadership::Mine { .. } => manager.raft_node().has_quorum(),
            Leadership::Other { .. } => true,
            Leadership::Unknown => false,
        };
        Ok(Response::new(v1::QuorumResponse {
            node: manager.node.0,
            has_quorum,
        }))
    }

    async fn transfer_leadership(
        &self,
        _: Request<v1::TransferLeadershipRequest>,
    ) -> Answer<v1::TransferLeadershipResponse> {
        let taken = self.manager()?.raft_node().on_transfer_leadership().await;
        taken.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(v1::TransferLeadershipResponse {}))
    }
}
