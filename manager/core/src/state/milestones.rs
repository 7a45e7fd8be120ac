//! Milestones show whether a node has seen a history that this state lacks.
//!
//! The only manager cannot know that it has started from an old image of its card: it elects
//! itself, and uses the same terms and indexes again. Its workers would go back to old versions of
//! their services, and to former primaries of their data. So each node stores the last milestone,
//! and follows no leader that does not know it.
//!
//! A milestone is the cluster time at which a user has changed a service, or at which the data of a
//! volume was replaced or left behind. Other changes do not count, to spare the nodes' cards.

use super::State;
use common::Timestamp;
use std::sync::Arc;

/// A node that has missed more milestones is taken to be from the same history.
const REMEMBERED_MAX: usize = 64;

impl State {
    pub fn last_milestone(&self) -> Option<Timestamp> {
        self.tables.milestones.last().copied()
    }

    pub fn has_passed(&self, milestone: Timestamp) -> bool {
        let known = &self.tables.milestones;
        let is_forgotten = known.len() == REMEMBERED_MAX && Some(&milestone) < known.first();
        known.contains(&milestone) || is_forgotten
    }

    pub(super) fn record_milestone(&mut self) {
        let now = self.clock().at;
        let known = Arc::make_mut(&mut self.tables.milestones);

        known.insert(now);
        if known.len() > REMEMBERED_MAX {
            known.pop_first();
        }
    }
}
