//! Sends openraft's requests to the other managers, over the shared channel pool.

use super::acknowledgements::Acknowledgements;
use super::channel_pool::{CallError, ChannelKind, ChannelPool};
use super::types::{Peer, TypeConfig};
use super::{NotTheRecipient, RaftId};
use openraft::Vote;
use openraft::error::{
    Infallible, InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use proto::v1::RaftMessage;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::time::Duration;

/// An append waits for the follower's disk. One sync of an SD card may take seconds.
const APPEND_LIMIT: Duration = Duration::from_secs(60);
/// A vote needs one small sync. If it takes longer, a new election is better.
const VOTE_LIMIT: Duration = Duration::from_secs(5);
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(90);
/// How long to wait before an unreachable peer is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

type Failed<E = Infallible> = RPCError<RaftId, Peer, RaftError<RaftId, E>>;

#[derive(Debug)]
pub(super) struct Network {
    pub(super) channels: ChannelPool,
    pub(super) acknowledgements: Acknowledgements,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, node: &Peer) -> Connection {
        Connection {
            channels: self.channels.clone(),
            acknowledgements: self.acknowledgements.clone(),
            target,
            peer: node.clone(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    channels: ChannelPool,
    acknowledgements: Acknowledgements,
    target: RaftId,
    peer: Peer,
}

/// The calls that carry openraft's own messages.
#[derive(Debug, Clone, Copy)]
enum Call {
    Append,
    Vote,
    InstallSnapshot,
}

impl Connection {
    async fn call<Q, A, E>(&self, call: Call, request: &Q, limit: Duration) -> Result<A, Failed<E>>
    where
        Q: Serialize,
        A: DeserializeOwned,
        E: Error + DeserializeOwned + 'static,
    {
        let payload = runtime::codec::encode(request).map_err(|it| codec_error(&it))?;

        let exchange = async {
            let mut client = self
                .channels
                .raft(self.target.node, self.peer.address)
                .await?;
            let message = RaftMessage {
                payload,
                to_store: self.target.store.0,
            };
            let answer = match call {
                Call::Append => client.append(message).await,
                Call::Vote => client.vote(message).await,
                Call::InstallSnapshot => client.install_snapshot(message).await,
            };
            answer.map_err(CallError::of)
        };

        let answer = tokio::time::timeout(limit, exchange).await;
        let answer = match answer.unwrap_or(Err(CallError::NoAnswer)) {
            Ok(answer) => answer,
            Err(error) => {
                self.channels
                    .drop_channel(self.target.node, ChannelKind::Raft);
                return Err(RPCError::Unreachable(Unreachable::new(&error)));
            }
        };

        let result: Result<A, RaftError<RaftId, E>> =
            runtime::codec::decode(&answer.get_ref().payload).map_err(|it| codec_error(&it))?;
        result.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target, error)))
    }
}

fn codec_error<E: Error>(error: &runtime::codec::CodecError) -> Failed<E> {
    RPCError::Network(NetworkError::new(error))
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<RaftId>, Failed> {
        let response: AppendEntriesResponse<RaftId> =
            self.call(Call::Append, &request, APPEND_LIMIT).await?;

        let vote = request.vote;
        if response.is_success() {
            let last = request
                .entries
                .last()
                .map(|it| it.log_id)
                .or(request.prev_log_id);
            self.acknowledgements.on_success(vote, self.target, last);
        } else if response.is_conflict()
            && let Some(missing) = request.prev_log_id
        {
            self.acknowledgements
                .on_conflict(vote, self.target, missing);
        }

        if !response.is_conflict() || !self.acknowledgements.has_reverted(vote, self.target) {
            return Ok(response);
        }

        // This manager has all committed entries. In a new term, the member has acknowledged
        // nothing, so it can get them again and take part in its own removal. A higher vote is the
        // only way to make openraft's leader step down.
        if self.acknowledgements.is_removal_blocked() {
            let next_term = Vote::new(vote.leader_id.term + 1, self.target);
            return Ok(AppendEntriesResponse::HigherVote(next_term));
        }
        Err(RPCError::Unreachable(Unreachable::new(&NotTheRecipient)))
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<RaftId>, Failed<InstallSnapshotError>> {
        let response: InstallSnapshotResponse<RaftId> = self
            .call(Call::InstallSnapshot, &request, SNAPSHOT_LIMIT)
            .await?;

        if request.done && response.vote == request.vote {
            self.acknowledgements
                .on_success(request.vote, self.target, request.meta.last_log_id);
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<RaftId>, Failed> {
        self.call(Call::Vote, &request, VOTE_LIMIT).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_AFTER))
    }
}
