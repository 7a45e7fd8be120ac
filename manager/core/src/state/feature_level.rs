//! Clusters with several versions of skep: a change is proposed only if all managers can apply it.

use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use common::node::Role;

/// From this level on, managers record which version of a service has failed.
pub(super) const FAILED_VERSIONS_LEVEL: u32 = 3;
/// From this level on, managers record events and their authors.
pub(super) const EVENT_LOG_LEVEL: u32 = 4;
/// From this level on, nodes get addresses from a second subnet when the first one is full.
pub(super) const SECOND_NODE_SUBNET_LEVEL: u32 = 6;
const COMPRESSION_LEVEL: u32 = 6;

impl State {
    /// The names of the nodes that need an upgrade before this change.
    pub fn nodes_too_old_for(&self, change: &Change) -> Option<String> {
        // Workers apply no changes, but they take part in a rotation.
        let needs_workers = matches!(change, Change::RotateCa { .. });
        self.node_names(|it| {
            (it.spec.role == Role::Manager || needs_workers)
                && it.has_connected()
                && it.description.feature_level < feature_level(change)
        })
    }

    /// Until all managers can read compressed data, a user may go back to an older version.
    pub fn allows_compression(&self) -> bool {
        self.nodes()
            .any(|it| it.spec.role == Role::Manager && it.has_connected())
            && self.has_feature_level(COMPRESSION_LEVEL)
    }

    /// Whether all managers apply changes by the rules of this level.
    pub(crate) fn has_feature_level(&self, level: u32) -> bool {
        let mut managers = self
            .nodes()
            .filter(|it| it.spec.role == Role::Manager && it.has_connected());
        managers.all(|it| it.description.feature_level >= level)
    }
}

/// A change that sets a new field needs a new level too: an older manager would drop the field.
fn feature_level(change: &Change) -> u32 {
    match change {
        Change::CreateService { spec, .. } | Change::SetServiceSpec { spec, .. }
            if spec.autoscale.is_some()
                || spec.schedule.is_some()
                || spec.auto_update.is_some() =>
        {
            5
        }
        Change::Autoscaling { .. }
        | Change::Schedule { .. }
        | Change::ImageUpdate { .. }
        | Change::Rebalancing { .. }
        | Change::Alert(_) => 5,
        Change::RecordStack { .. }
        | Change::SetOperator { .. }
        | Change::Volume(VolumeChange::Create { .. }) => 4,
        Change::RotateCa { .. } | Change::SetUnlockKey { .. } => 2,
        Change::RevokeCertificates { .. } | Change::SetPeerKey { .. } => 1,
        Change::InitCluster(_)
        | Change::Config(_)
        | Change::Volume(_)
        | Change::Network(_)
        | Change::AddNode(_)
        | Change::CreateTask(_)
        | Change::SetJoinSecret { .. }
        | Change::SetNodeSpec { .. }
        | Change::DescribeNode { .. }
        | Change::SetNodeState { .. }
        | Change::RemoveNode { .. }
        | Change::CreateService { .. }
        | Change::SetServiceSpec { .. }
        | Change::RollBackService { .. }
        | Change::SetUpdateState { .. }
        | Change::RemoveService { .. }
        | Change::DropService { .. }
        | Change::PlaceTask { .. }
        | Change::RaiseDesired { .. }
        | Change::ObserveTask { .. }
        | Change::OrphanTask { .. }
        | Change::RemoveTask { .. }
        | Change::SetLogin { .. } => 0,
    }
}
