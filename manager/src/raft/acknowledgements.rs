//! Notices a member that has lost entries which it had acknowledged to this leader.
//!
//! That is an old image of a card, a clone, or a card that has lost writes in a power cut. openraft
//! calls it log reversion, and panics. So it never gets such a response: the member counts as
//! unreachable until the leader has removed it, and its node returns with a new identity.

use super::RaftId;
use super::membership::is_quorum;
use super::raft_node::RaftNode;
use crate::raft::types::{LogId, Vote};
use openraft::async_runtime::WatchReceiver as _;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// For so long, the other voters may come back, before a removal counts as blocked.
const REMOVAL_LIMIT: Duration = Duration::from_secs(5);

/// What the members have acknowledged in this manager's latest leadership. Clones share it, and
/// receivers wake up only for a member that has lost entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Acknowledgements(watch::Sender<OfLeadership>);

#[derive(Debug, Default)]
struct OfLeadership {
    vote: Option<Vote>,
    last_entries: BTreeMap<RaftId, LogId>,
    /// The members that have lost entries.
    reverted: BTreeSet<RaftId>,
    /// There is no quorum without these members.
    is_removal_blocked: bool,
}

impl Acknowledgements {
    /// Records that the member has the log up to this entry.
    pub(super) fn on_success(&self, vote: Vote, member: RaftId, entry: Option<LogId>) {
        self.0.send_if_modified(|known| {
            if Some(vote) > known.vote {
                *known = OfLeadership {
                    vote: Some(vote),
                    ..OfLeadership::default()
                };
            }

            if Some(vote) == known.vote
                && let Some(entry) = entry
            {
                let last = known.last_entries.entry(member).or_insert(entry);
                *last = entry.max(*last);
            }
            false
        });
    }

    pub(super) fn has_acknowledged(&self, vote: Vote, member: RaftId, entry: LogId) -> bool {
        let known = self.0.borrow();
        known.vote == Some(vote) && known.last_entries.get(&member) >= Some(&entry)
    }

    /// Records that the member lacks an entry that it had acknowledged.
    pub(super) fn on_reversion(&self, vote: Vote, member: RaftId) {
        let is_new = self
            .0
            .send_if_modified(|known| known.vote == Some(vote) && known.reverted.insert(member));

        if is_new {
            tracing::warn!(%member, "a manager has lost log entries, and must join Raft again");
        }
    }

    pub(super) fn has_reverted(&self, vote: Vote, member: RaftId) -> bool {
        let known = self.0.borrow();
        known.vote == Some(vote) && known.reverted.contains(&member)
    }

    /// Whether the members that have lost entries cannot be removed, such as one of two voters.
    pub(super) fn is_removal_blocked(&self) -> bool {
        self.0.borrow().is_removal_blocked
    }
}

impl RaftNode {
    /// Notices removals that lack a quorum. One that is only slow, because another voter must
    /// catch up first, is no reason to give up the leadership.
    pub(super) async fn watch_removals(self) {
        loop {
            let reversion = self.next_reversion();
            if self.voters().reverted.is_empty() {
                reversion.await;
            }
            tokio::time::sleep(REMOVAL_LIMIT).await;

            let voters = self.voters();
            let is_intact = |it| voters.answering.contains(&it) && !voters.reverted.contains(&it);
            let has_quorum = is_quorum(&self.raft.metrics().borrow_watched(), is_intact);

            self.acknowledgements.0.send_if_modified(|known| {
                known.is_removal_blocked = !voters.reverted.is_empty() && !has_quorum;
                false
            });
        }
    }

    /// Resolves when a further member is found to have lost entries.
    pub(crate) fn next_reversion(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.acknowledgements.0.subscribe();
        // An error means that the manager has stopped.
        async move { drop(changes.changed().await) }
    }
}
