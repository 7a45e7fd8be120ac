//! Answers the requests that [`super::network`] sends on other managers.

use super::raft_node::RaftNode;
use super::types::{LogId, Snapshot, SnapshotMeta, TypeConfig, Vote};
use openraft::errors::RaftError;
use openraft::raft::AppendError;
use runtime::codec::{self, CodecError};
use serde::{Deserialize, Serialize};

/// The calls that carry one of openraft's own messages.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RequestKind {
    Append,
    PreVote,
    Vote,
    TransferLeadership,
}

/// The first message of a snapshot's stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    /// The size of the data. A stream that the sender cancels can look like one that has ended.
    pub(super) bytes: usize,
}

/// openraft's [`AppendError`] on the network.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendRefusal {
    Conflict(LogId),
    HigherVote(Vote),
}

impl From<AppendError<TypeConfig>> for AppendRefusal {
    fn from(error: AppendError<TypeConfig>) -> AppendRefusal {
        match error {
            AppendError::Conflict { log_id, .. } => AppendRefusal::Conflict(log_id),
            AppendError::HigherVote(vote) => AppendRefusal::HigherVote(vote),
        }
    }
}

impl RaftNode {
    pub(crate) async fn on_request(
        &self,
        kind: RequestKind,
        payload: &[u8],
    ) -> Result<Vec<u8>, CodecError> {
        let raft = &self.raft;

        match kind {
            RequestKind::Append => {
                let response = raft.append_entries(codec::decode(payload)?).await;
                encode(response.map(|it| it.map_err(AppendRefusal::from)))
            }
            RequestKind::Vote => encode(raft.vote(codec::decode(payload)?).await),
            RequestKind::TransferLeadership => {
                encode(raft.handle_transfer_leader(codec::decode(payload)?).await)
            }
            RequestKind::PreVote => {
                let mut response = raft.pre_vote(codec::decode(payload)?).await;

                // openraft does not see the heartbeats, so it takes an idle leader for a dead one.
                if let Ok(response) = &mut response
                    && self.has_live_leader()
                {
                    response.vote_granted = false;
                }
                encode(response)
            }
        }
    }

    pub(crate) async fn on_snapshot(
        &self,
        header: &[u8],
        data: Vec<u8>,
    ) -> Result<Vec<u8>, CodecError> {
        let SnapshotHeader { vote, meta, bytes } = codec::decode(header)?;
        if data.len() != bytes {
            let detail = format!("the snapshot has {} of {bytes} bytes", data.len());
            return Err(CodecError::Damaged { detail });
        }

        let snapshot = Snapshot {
            meta,
            snapshot: data,
        };
        encode(self.raft.install_full_snapshot(vote, snapshot).await)
    }
}

fn encode(
    result: Result<impl Serialize, impl Into<RaftError<TypeConfig>>>,
) -> Result<Vec<u8>, CodecError> {
    codec::encode(&result.map_err(Into::into))
}
