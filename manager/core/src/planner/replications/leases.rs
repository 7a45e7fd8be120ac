//! Gives the writers of a volume a lease while a standby could take over by itself, and only then.
//! [`crate::state::data_leases`] explains the records.

use super::is_up;
use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::data_leases::LeaseLengths;
use crate::state::standbys::StandbyChange;
use crate::state::volume_groups::VolumeGroup;
use common::NodeId;
use common::node::Role;
use std::collections::BTreeMap;
use std::time::Duration;

/// With fewer, the loss of one manager would end all leases, and nothing could fail over.
pub(crate) const MANAGERS_MIN: usize = 3;

pub(crate) fn has_enough_managers(state: &State) -> bool {
    state
        .nodes()
        .filter(|it| it.spec.role == Role::Manager)
        .count()
        >= MANAGERS_MIN
}

/// Returns the lease after which all writers of the group have stopped, if they have one.
pub(crate) fn confirmed(state: &State, group: &VolumeGroup) -> Option<Duration> {
    let confirmed = &state.data_leases(group.primary)?.confirmed;

    let mut longest = Duration::ZERO;
    for volume in &group.volumes {
        longest = longest.max(*confirmed.get(volume)?);
    }
    Some(longest)
}

pub(super) fn reconcile(draft: &mut Draft<'_>, groups: &[VolumeGroup]) {
    let state = draft.state;

    let with_record = state.tables().replications.leases.keys();
    let mut wanted: BTreeMap<NodeId, LeaseLengths> =
        with_record.map(|it| (*it, LeaseLengths::new())).collect();
    for group in groups {
        if let Some(length) = wanted_length(state, group) {
            let lengths = group.volumes.iter().map(|it| (it.clone(), length));
            wanted.entry(group.primary).or_default().extend(lengths);
        }
    }

    for (node, lengths) in wanted {
        // The failover from a primary that is down, or is about to be, needs the lease that it has.
        let is_leaving = !is_up(draft, node) || draft.reported.shutting_down_since(node).is_some();
        let is_frozen = is_leaving && groups.iter().any(|it| it.primary == node);
        if !is_frozen && let Some(change) = next_change(draft, node, lengths) {
            draft.push(change.into());
        }
    }
}

fn wanted_length(state: &State, group: &VolumeGroup) -> Option<Duration> {
    let (policy, _) = group.standby_policy(state)?;

    let can_fail_over = policy.is_automatic()
        && group.anchors.is_empty()
        && group.standbys(state).any(|it| !it.is_behind)
        && has_enough_managers(state);

    can_fail_over.then(|| policy.lease_length())
}

fn next_change(draft: &Draft<'_>, node: NodeId, lengths: LeaseLengths) -> Option<StandbyChange> {
    let is_member = draft.state.node(node).is_some();
    let current = draft
        .state
        .data_leases(node)
        .filter(|it| is_member && it.ordered == lengths);
    let Some(leases) = current else {
        return Some(StandbyChange::OrderLeases { node, lengths });
    };

    let version = leases.version;
    let is_news =
        leases.confirmed != leases.ordered && draft.reported.lease_version(node) == Some(version);
    is_news.then_some(StandbyChange::ConfirmLeases { node, version })
}
