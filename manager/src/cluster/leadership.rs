//! Starts a leader loop when this manager is elected, and stops it when the leadership or the
//! quorum is lost.

use super::leader::{LeaderHandle, LeaderWatch};
use super::leader_loop::LeaderLoop;
use crate::raft::{Leadership, RaftNode};
use common::{IdGen, NodeId};
use manager_core::state::change::{Atomicity, Batch};
use runtime::supervisor::{OnFailure, Scope};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

const INBOX_MAX: usize = 1_024;
const STOP_GRACE: Duration = Duration::from_secs(1);
/// In Raft, a leader that is cut off from the other managers never learns that it was replaced. It
/// must release its agents before the new leader marks their nodes as down.
const QUORUM_LOSS_LIMIT: Duration = Duration::from_millis(2_500);
const QUORUM_RECHECK: Duration = Duration::from_secs(1);
const QUORUM_POLL_PERIOD: Duration = Duration::from_millis(200);
/// Users can commit changes in this time, and so remove the cause of a panic that repeats.
const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(1);

/// Runs the leader loop whenever this manager is the leader.
pub(super) fn start(scope: &Scope, raft_node: RaftNode, me: NodeId, ids: IdGen) -> LeaderWatch {
    let (handle, leader_watch) = watch::channel(None);
    let parent = scope.clone();
    let token = scope.token();

    scope.spawn("leadership", OnFailure::StopScope, async move {
        tokio::select! {
            () = lead_when_elected(&parent, &raft_node, me, ids, &handle) => {}
            () = token.cancelled() => {}
        }
        handle.send_replace(None);
        Ok::<(), !>(())
    });

    leader_watch
}

async fn lead_when_elected(
    parent: &Scope,
    raft_node: &RaftNode,
    me: NodeId,
    mut ids: IdGen,
    handle: &watch::Sender<Option<LeaderHandle>>,
) {
    let mut generation = 0;

    while let Some(term) = raft_node.wait_for_leadership().await {
        tracing::info!(term, "this manager is now the leader");
        generation += 1;

        let scope = parent.child("leader");
        let (inbox, messages) = mpsc::channel(INBOX_MAX);
        let loop_ids = IdGen::from_seed(ids.next_u64());
        let leader_loop = LeaderLoop::new(me, raft_node.clone(), loop_ids, messages);
        scope.spawn_until_cancelled("leader loop", OnFailure::Log, leader_loop.run());
        handle.send_replace(Some(LeaderHandle {
            inbox: inbox.clone(),
            generation,
        }));

        let has_loop_failed = tokio::select! {
            () = raft_node.wait_for_leadership_loss(term) => {
                tracing::info!(term, "this manager is no longer the leader");
                false
            }
            () = wait_for_quorum_loss(raft_node) => {
                tracing::warn!(term, "no quorum: the agents must look for another leader");
                false
            }
            () = inbox.closed() => true,
        };

        handle.send_replace(None);
        if let Err(failed) = scope.stop(STOP_GRACE).await {
            tracing::error!(%failed, "the leader loop failed");
        }
        if has_loop_failed {
            step_down(raft_node, term).await;
        }

        tokio::select! {
            biased;
            () = raft_node.wait_for_leadership_loss(term) => {}
            () = wait_for_commit(raft_node) => {}
        }
    }
}

/// Hands the leadership over after the leader loop has panicked.
///
/// A leader without its loop replaces no task, and its heartbeats prevent an election. If no other
/// manager can lead, this one starts a new loop.
async fn step_down(raft_node: &RaftNode, term: u64) {
    tokio::time::sleep(PAUSE_AFTER_PANIC).await;
    if raft_node.leadership() != (Leadership::Mine { term }) {
        return;
    }

    if let Err(error) = raft_node.transfer_leadership().await {
        tracing::warn!(%error, "cannot transfer the leadership; starting the leader loop again");
    }
}

/// Resolves when no quorum has confirmed a heartbeat for [`QUORUM_LOSS_LIMIT`].
///
/// It checks twice, because a new voter counts before it has confirmed its first heartbeat.
async fn wait_for_quorum_loss(raft_node: &RaftNode) {
    loop {
        let age = raft_node.quorum_age();
        let remaining = QUORUM_LOSS_LIMIT.saturating_sub(age);
        if remaining > QUORUM_RECHECK {
            tokio::time::sleep(remaining - QUORUM_RECHECK).await;
            continue;
        }

        tokio::time::sleep(QUORUM_RECHECK).await;
        if raft_node.quorum_age() >= QUORUM_LOSS_LIMIT {
            return;
        }
    }
}

/// Resolves when an empty batch is committed. The last plan of the stopped loop may still be in the
/// log, and the next loop must start after it.
async fn wait_for_commit(raft_node: &RaftNode) {
    loop {
        tokio::time::sleep(QUORUM_POLL_PERIOD).await;
        if raft_node.quorum_age() >= QUORUM_LOSS_LIMIT {
            continue;
        }

        let empty = Batch::new(raft_node.clock.now(), Atomicity::BestEffort, Vec::new());
        if raft_node.proposer.propose(empty).await.is_ok() {
            return;
        }
    }
}
