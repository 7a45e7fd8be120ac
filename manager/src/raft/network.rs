//! Sends openraft's requests to the other managers, over the shared channel pool.

use super::acknowledgements::Acknowledgements;
use super::channel_pool::{CallError, ChannelKind, ChannelPool};
use super::requests::{AppendRefusal, RequestKind, SnapshotHeader};
use super::types::{Peer, Snapshot, TypeConfig, Vote};
use super::{NotTheRecipient, RaftId};
use openraft::errors::{RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use proto::v1::RaftMessage;
use runtime::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::time::Duration;

/// Appends and snapshots wait for the follower's disk. One sync of an SD card may take seconds.
const DISK_LIMIT: Duration = Duration::from_secs(60);
/// A vote needs one small sync. If it takes longer, a new election is better.
const VOTE_LIMIT: Duration = Duration::from_secs(5);
/// A pre-vote writes nothing.
const PRE_VOTE_LIMIT: Duration = Duration::from_millis(500);
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// A transfer that is slower than this is begun again.
const BYTES_PER_SECOND_MIN: u64 = 10_000;
/// How long to wait before an unreachable peer is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

type Failed = RPCError<TypeConfig>;

#[derive(Debug)]
pub(super) struct Network {
    pub(super) channels: ChannelPool,
    pub(super) acknowledgements: Acknowledgements,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, peer: &Peer) -> Connection {
        Connection {
            channels: self.channels.clone(),
            acknowledgements: self.acknowledgements.clone(),
            target,
            peer: peer.clone(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) channels: ChannelPool,
    pub(super) acknowledgements: Acknowledgements,
    pub(super) target: RaftId,
    pub(super) peer: Peer,
}

impl Connection {
    pub(super) async fn call<A: DeserializeOwned>(
        &self,
        kind: RequestKind,
        request: &impl Serialize,
    ) -> Result<A, Failed> {
        let message = RaftMessage {
            payload: codec::encode(request).map_err(unreachable)?,
            to_store: self.target.store.0,
        };
        let limit = match kind {
            RequestKind::Append => write_limit(message.payload.len()),
            RequestKind::PreVote => PRE_VOTE_LIMIT,
            RequestKind::Vote | RequestKind::TransferLeadership => VOTE_LIMIT,
        };

        let exchange = async {
            let mut client = self
                .channels
                .raft(self.target.node, self.peer.address)
                .await?;
            let answer = match kind {
                RequestKind::Append => client.append(self.channels.with_own_address(message)).await,
                RequestKind::PreVote => client.pre_vote(message).await,
                RequestKind::Vote => client.vote(message).await,
                RequestKind::TransferLeadership => client.transfer_leadership(message).await,
            };
            Ok(answer.map_err(CallError::of)?.into_inner())
        };
        self.read_answer(Box::pin(exchange), limit).await
    }

    /// Sends the header and then the data, in one stream.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, Failed> {
        let data = snapshot.snapshot;
        let header = SnapshotHeader {
            vote,
            meta: snapshot.meta,
            bytes: data.len(),
        };
        let header = codec::encode(&header).map_err(unreachable)?;

        let starts = (0..data.len()).step_by(SNAPSHOT_CHUNK_BYTES);
        let limit = write_limit(data.len());
        let chunks = starts.map(move |start| {
            let end = data.len().min(start + SNAPSHOT_CHUNK_BYTES);
            data[start..end].to_vec()
        });

        let to_store = self.target.store.0;
        let payloads = std::iter::once(header).chain(chunks);
        let messages = payloads.map(move |payload| RaftMessage { payload, to_store });

        let exchange = async {
            let mut client = self
                .channels
                .raft(self.target.node, self.peer.address)
                .await?;
            let answer = client.install_snapshot(tokio_stream::iter(messages)).await;
            Ok(answer.map_err(CallError::of)?.into_inner())
        };
        self.read_answer(Box::pin(exchange), limit).await
    }

    async fn read_answer<A: DeserializeOwned>(
        &self,
        exchange: impl Future<Output = Result<RaftMessage, CallError>>,
        limit: Duration,
    ) -> Result<A, Failed> {
        let answer = tokio::time::timeout(limit, exchange).await;
        let answer = match answer.unwrap_or(Err(CallError::NoAnswer)) {
            Ok(answer) => answer,
            Err(error) => {
                self.channels
                    .drop_channel(self.target.node, ChannelKind::Raft);
                return Err(unreachable(error));
            }
        };

        let result: Result<A, RaftError<TypeConfig>> =
            codec::decode(&answer.payload).map_err(unreachable)?;
        result.map_err(unreachable)
    }
}

/// Returns how long a follower may take to receive and store so many bytes.
fn write_limit(bytes: usize) -> Duration {
    DISK_LIMIT + Duration::from_secs(bytes as u64 / BYTES_PER_SECOND_MIN)
}

/// Returns the error after which openraft waits before it tries again.
fn unreachable(cause: impl Error + 'static) -> Failed {
    RPCError::Unreachable(Unreachable::new(&cause))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, Failed> {
        let acknowledgements = &self.acknowledgements;
        let vote = request.vote;

        // This comes before the call, because another call may overtake it.
        let must_match = request
            .prev_log_id
            .is_some_and(|it| acknowledgements.has_acknowledged(vote, self.target, it));

        match self.call(RequestKind::Append, &request).await? {
            Ok(last) => {
                acknowledgements.on_success(vote, self.target, last);
                return Ok(Ok(last));
            }
            Err(AppendRefusal::HigherVote(higher)) => {
                return Ok(Err(AppendError::HigherVote(higher)));
            }
            Err(AppendRefusal::Conflict(log_id)) if !must_match => {
                return Ok(Err(AppendError::Conflict { log_id, hint: None }));
            }
            Err(AppendRefusal::Conflict(_)) => acknowledgements.on_reversion(vote, self.target),
        }

        // This manager has all committed entries. In a new term, the member has acknowledged
        // nothing, so it can get them again. A higher vote is the only way to make openraft's
        // leader step down.
        if acknowledgements.is_removal_blocked() {
            let next_term = Vote::new(vote.leader_id.term + 1, self.target);
            return Ok(Err(AppendError::HigherVote(next_term)));
        }
        Err(unreachable(NotTheRecipient))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id;
        let response = tokio::select! {
            response = self.send_snapshot(vote, snapshot) => response?,
            closed = cancel => return Err(closed.into()),
        };

        if response.vote == vote {
            self.acknowledgements.on_success(vote, self.target, last);
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        self.call(RequestKind::PreVote, &request).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        self.call(RequestKind::Vote, &request).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failed> {
        self.call(RequestKind::TransferLeadership, &request).await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }
}
