//! The status of services, tasks, nodes and stacks, as shown to users. Commands, scripts and exit
//! codes all depend on these functions.

mod backups;
mod ca_rotation;
mod causes;
pub(crate) mod compose_takeovers;
mod data;
pub mod deployment;
mod diagnosis;
mod domains;
mod drain;
mod expectations;
mod failover;
mod floating_addresses;
pub mod git;
pub(crate) mod network;
mod node;
mod operations;
mod problems;
mod rebalancing;
mod receivers;
mod replications;
pub(crate) mod restore_points;
mod service;
mod snapshots;
mod stale_mounts;
mod task;
pub mod thefts;
mod volume_views;
mod volumes;
mod waiting;
mod writers;

pub use backups::{FailureDetail, backup_status};
pub use diagnosis::diagnose;
pub use domains::{domain_overview, domains};
pub use drain::drain;
pub use floating_addresses::{addresses, addresses_to_probe};
pub use node::{NodeView, node};
pub use problems::{Quorum, cluster, problems};
pub use replications::{Protection, protections};
pub use service::{Goal, combined, service, slots};
pub use snapshots::snapshots;
pub use task::task;
pub use volume_views::volume_views;
pub use volumes::{changed_volume_locations, volume_locations};
pub use waiting::awaited;

use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::planner::reported_state::ReportedState;
use crate::state::State;
use common::task::Task;
use common::volume::{PathState, VolumeName};
use common::{IdGen, NodeId, Stamp, TaskId};
use std::collections::BTreeMap;

/// The data that the status is derived from. Without a leader, only `state` has data.
#[derive(Debug, Clone, Copy)]
pub struct ClusterView<'a> {
    pub state: &'a State,
    pub reported: &'a ReportedState,
    /// Why tasks have no node yet, or are ready but not started.
    pub waiting: &'a BTreeMap<TaskId, PendingReason>,
    pub now: Stamp,
}

impl ClusterView<'_> {
    /// Calls `read` with a draft without changes, which shows the cluster as the planner sees it.
    pub fn with_draft<T>(&self, read: impl FnOnce(&Draft<'_>) -> T) -> T {
        let mut ids = IdGen::from_seed(0);
        read(&Draft::new(self.state, self.reported, self.now, &mut ids))
    }

    /// See [`ReportedState::volume_state`].
    pub(crate) fn volume_state(&self, node: NodeId, volume: &VolumeName) -> Option<PathState> {
        self.reported.volume_state(self.state, node, volume)
    }

    fn is_on_up_node(&self, task: &Task) -> bool {
        task.placement.node().is_some_and(|it| self.state.is_up(it))
    }
}
