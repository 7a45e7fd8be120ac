//! Sends openraft's requests to the other managers, over the shared channel pool.

use super::channel_pool::{CallError, ChannelKind, ChannelPool};
use super::types::{Peer, TypeConfig};
use common::NodeId;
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

type Failed<E = Infallible> = RPCError<NodeId, Peer, RaftError<NodeId, E>>;

impl RaftNetworkFactory<TypeConfig> for ChannelPool {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, node: &Peer) -> Connection {
        Connection {
            channels: self.clone(),
            target,
            peer: node.clone(),
        }
    }
}

#[derive(Debug)]
pub struct Connection {
    channels: ChannelPool,
    target: NodeId,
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
            let mut client = self.channels.raft(self.target, self.peer.address).await?;
            let message = RaftMessage { payload };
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
                self.channels.drop_channel(self.target, ChannelKind::Raft);
                return Err(RPCError::Unreachable(Unreachable::new(&error)));
            }
        };

        let result: Result<A, RaftError<NodeId, E>> =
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
    ) -> Result<AppendEntriesResponse<NodeId>, Failed> {
        self.call(Call::Append, &request, APPEND_LIMIT).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, Failed<InstallSnapshotError>> {
        self.call(Call::InstallSnapshot, &request, SNAPSHOT_LIMIT)
            .await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, Failed> {
        self.call(Call::Vote, &request, VOTE_LIMIT).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_AFTER))
    }
}
