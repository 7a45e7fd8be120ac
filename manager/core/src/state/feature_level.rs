//! Clusters with several versions of skep: a change is proposed only if all managers can apply it.
//!
//! Each node reports the [`FEATURE_LEVEL`](common::cluster::FEATURE_LEVEL) of its version, and each
//! kind of change needs a level. A new rule of `apply` needs one too: it may only take effect once
//! [`State::has_feature_level`] is true, or the states of the managers would differ.

use crate::state::State;
use crate::state::change::Change;
use common::node::{Node, Role};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this needs a newer skep: upgrade {nodes} first")]
pub struct NodesTooOld {
    pub nodes: String,
}

impl State {
    /// Refuses changes that the version of skep on some node doesn't support.
    pub fn check_supported(&self, changes: &[Change]) -> Result<(), NodesTooOld> {
        let too_old = |change| self.nodes_below_level(feature_level(change), change);

        match changes.iter().find_map(too_old) {
            Some(nodes) => Err(NodesTooOld { nodes }),
            None => Ok(()),
        }
    }

    /// Returns the names of the nodes that take part in the change, but do not have this level.
    pub fn nodes_below_level(&self, level: u32, change: &Change) -> Option<String> {
        // Workers apply no changes, but they take part in a rotation.
        let needs_workers = matches!(change, Change::RotateCa { .. } | Change::Theft(_));

        // A manager that is down counts too: it applies the change when it returns.
        self.node_names(|node| {
            let takes_part = node.spec.role == Role::Manager || needs_workers;
            takes_part && node.has_connected() && node.description.feature_level < level
        })
    }

    /// Whether all managers that have reported a level have at least this one, and there is one.
    pub(crate) fn has_feature_level(&self, level: u32) -> bool {
        let has_reported = |node: &Node| node.spec.role == Role::Manager && node.has_connected();
        let managers = self.nodes().filter(|it| has_reported(it));
        let lowest = managers.map(|it| it.description.feature_level).min();
        lowest.is_some_and(|it| it >= level)
    }
}

/// A change that sets a new field needs a new level too: an older manager would drop the field.
fn feature_level(change: &Change) -> u32 {
    match change {
        Change::InitCluster(_)
        | Change::SetJoinSecret { .. }
        | Change::Config(_)
        | Change::Volume(_)
        | Change::Standby(_)
        | Change::Snapshot(_)
        | Change::VolumeOperation(_)
        | Change::Backup(_)
        | Change::Theft(_)
        | Change::Domain(_)
        | Change::Dashboard(_)
        | Change::AddFloatingAddress(_)
        | Change::RemoveFloatingAddress(_)
        | Change::Network(_)
        | Change::AddNode(_)
        | Change::SetNodeSpec { .. }
        | Change::DescribeNode { .. }
        | Change::SetNodeState { .. }
        | Change::RemoveNode { .. }
        | Change::CreateService { .. }
        | Change::SetServiceSpec { .. }
        | Change::RollBackService { .. }
        | Change::SetUpdateState { .. }
        | Change::SetStopped { .. }
        | Change::AddImageVolumes { .. }
        | Change::RemoveService { .. }
        | Change::DropService { .. }
        | Change::CreateTask(_)
        | Change::PlaceTask { .. }
        | Change::RaiseDesired { .. }
        | Change::ObserveTask { .. }
        | Change::OrphanTask { .. }
        | Change::RemoveTask { .. }
        | Change::SetLogin { .. }
        | Change::RevokeCertificates { .. }
        | Change::SetPeerKey { .. }
        | Change::RotateCa { .. }
        | Change::SetUnlockKey { .. }
        | Change::RecordStack { .. }
        | Change::Deployment { .. }
        | Change::ComposeTakeover { .. }
        | Change::Git(_)
        | Change::RestorePoint { .. }
        | Change::Autoscaling { .. }
        | Change::Schedule { .. }
        | Change::Rebalancing { .. }
        | Change::Alert(_) => 1,
    }
}
