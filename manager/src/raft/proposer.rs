//! Proposes changes to Raft. Simultaneous batches share one log entry, and so one disk sync.

use super::lease::{WriteError, with_lease};
use super::types::{Command, Raft};
use common::Version;
use manager_core::state::change::Batch;
use manager_core::state::outcome::Conflict;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use runtime::supervisor::{OnFailure, Scope};
use tokio::sync::{mpsc, oneshot};

/// Proposals queued while an entry is written. When the queue is full, the callers wait.
const QUEUE_MAX: usize = 1_024;
/// The most batches in one entry, so that entries stay small.
const BATCHES_MAX: usize = 256;
/// The most bytes of configs and secrets in one entry: an entry must fit into one message.
const CONFIGS_BYTES_MAX: usize = 4 << 20;

/// The positions of the refused changes in a batch, and the reasons.
type Refusals = Vec<(usize, Conflict)>;

/// The result of a committed batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub version: Version,
    pub refused: Refusals,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this manager is no longer the leader; try again")]
    NotLeader,
    /// The leadership has ended after the entry was appended. The next leader may have the entry
    /// and commit it, so a repetition could make the change twice.
    #[error("the leadership ended before the change was confirmed")]
    OutcomeUnknown,
    #[error("this manager's storage failed: {0}")]
    Storage(String),
}

#[derive(Debug)]
struct Proposal {
    batch: Batch,
    answer: oneshot::Sender<Result<Committed, ProposeError>>,
}

/// Proposes batches of changes to Raft. Simultaneous batches share one log entry, and so one disk
/// sync.
#[derive(Debug, Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Proposal>,
}

impl Proposer {
    pub(super) fn start(scope: &Scope, raft: Raft) -> Proposer {
        let (queue, proposals) = mpsc::channel(QUEUE_MAX);
        let writer = write_entries(raft, proposals);
        scope.spawn_until_cancelled("proposer", OnFailure::StopScope, writer);
        Proposer { queue }
    }

    /// Returns once the batch is committed and applied, without a timeout.
    pub async fn propose(&self, batch: Batch) -> Result<Committed, ProposeError> {
        let (answer, answered) = oneshot::channel();
        let proposal = Proposal { batch, answer };

        let sent = self.queue.send(proposal).await;
        sent.map_err(|_| ProposeError::NotLeader)?;

        // If the manager stops now, the entry may already be on its way to the followers.
        answered.await.map_err(|_| ProposeError::OutcomeUnknown)?
    }
}

async fn write_entries(raft: Raft, mut proposals: mpsc::Receiver<Proposal>) {
    let mut gathered = Vec::new();
    while proposals.recv_many(&mut gathered, BATCHES_MAX).await > 0 {
        while !gathered.is_empty() {
            let rest = gathered.split_off(fitting_count(&gathered));
            let fitting = std::mem::replace(&mut gathered, rest);
            write_and_answer(&raft, fitting).await;
        }
    }
}

/// Returns how many of the first proposals fit into one entry. Only configs and secrets are large.
fn fitting_count(proposals: &[Proposal]) -> usize {
    let mut bytes = 0;
    let fit = proposals.iter().take_while(|it| {
        bytes += it.batch.configs_bytes();
        bytes <= CONFIGS_BYTES_MAX
    });
    fit.count().max(1)
}

async fn write_and_answer(raft: &Raft, proposals: Vec<Proposal>) {
    let (batches, answers): (Vec<Batch>, Vec<_>) = proposals
        .into_iter()
        .map(|it| (it.batch, it.answer))
        .unzip();
    let result = write_entry(raft, &batches).await;

    for (position, answer) in answers.into_iter().enumerate() {
        let own_result = match &result {
            Ok((version, refused)) => Ok(Committed {
                version: *version,
                refused: refused.get(position).cloned().unwrap_or_default(),
            }),
            Err(error) => Err(error.clone()),
        };
        // The caller may have stopped waiting. The entry is committed anyway.
        drop(answer.send(own_result));
    }
}

/// Returns the version of the entry, and the refusals of each batch.
async fn write_entry(
    raft: &Raft,
    batches: &[Batch],
) -> Result<(Version, Vec<Refusals>), ProposeError> {
    let encoded = runtime::codec::encode(&batches);
    let encoded = encoded.map_err(|error| ProposeError::Storage(error.to_string()))?;

    let command = Command::from(encoded);
    let written = with_lease(raft, || raft.client_write(command.clone())).await;
    let written = written.map_err(propose_error)?;
    Ok((Version(written.log_id.index), written.data.refused))
}

fn propose_error(error: WriteError) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))
        | RaftError::Fatal(Fatal::Stopped) => ProposeError::OutcomeUnknown,
        error => ProposeError::Storage(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::config::{CONFIG_BYTES_MAX, ConfigContent, Digest, NewConfig};
    use common::{IdGen, Stamp};
    use manager_core::requests::configs;
    use manager_core::state::State;
    use manager_core::state::change::Atomicity;
    use openraft::errors::ForwardToLeader;

    fn proposal(bytes: usize) -> Proposal {
        let new = NewConfig {
            name: "app.conf".parse().unwrap(),
            labels: std::collections::BTreeMap::new(),
            stack: None,
            digest: Digest([0; 32]),
            content: ConfigContent::Config(vec![0; bytes].into()),
        };
        let created = configs::create(&State::default(), new, &mut IdGen::from_seed(1));
        let (_, changes) = created.unwrap();
        let batch = Batch::new(Stamp::default(), Atomicity::AllOrNothing, changes);
        Proposal {
            batch,
            answer: oneshot::channel().0,
        }
    }

    #[test]
    fn the_end_of_a_leadership_is_no_failure_of_the_storage() {
        let discarded = ClientWriteError::LogEntryDiscarded(ForwardToLeader::empty());

        for error in [
            RaftError::APIError(discarded),
            RaftError::Fatal(Fatal::Stopped),
        ] {
            assert_eq!(propose_error(error), ProposeError::OutcomeUnknown);
        }
    }

    #[tokio::test]
    async fn only_a_proposal_that_was_not_accepted_may_simply_be_repeated() {
        let (queue, mut proposals) = mpsc::channel(1);
        let proposer = Proposer { queue };
        let stop_while_writing = async move { drop(proposals.recv().await) };

        let (accepted, ()) = tokio::join!(proposer.propose(proposal(1).batch), stop_while_writing);
        assert_eq!(accepted, Err(ProposeError::OutcomeUnknown));

        let too_late = proposer.propose(proposal(1).batch).await;
        assert_eq!(too_late, Err(ProposeError::NotLeader));
    }

    #[test]
    fn the_configs_of_an_entry_fit_into_one_message() {
        for (bytes, proposals, fit) in [(1, 256, 256), (CONFIG_BYTES_MAX, 6, 4), (100, 1, 1)] {
            let proposals: Vec<Proposal> = (0..proposals).map(|_| proposal(bytes)).collect();
            assert_eq!(fitting_count(&proposals), fit, "{bytes}");
        }
    }
}
