//! Changes and removes nodes.

use super::dry_run;
use super::error::OperationResult;
use super::forecast::Baseline;
use super::keys::new_peer_key;
use super::retry::retry_on_conflict;
use super::risks::{self, Confirmation};
use crate::cluster::ClusterHandle;
use common::node::{Availability, Role};
use common::{NodeId, ServiceId};
use manager_core::requests::{self, NodeUpdate};
use manager_core::state::change::Change;
use manager_core::state::lookup;
use std::collections::BTreeSet;

#[derive(Debug)]
pub(crate) struct Updated {
    pub(crate) id: NodeId,
    pub(crate) warnings: Vec<String>,
    /// The services whose tasks leave the node, if the update drains it.
    pub(crate) moving_services: BTreeSet<ServiceId>,
}

pub(crate) async fn update(
    cluster: &ClusterHandle,
    given: &str,
    update: NodeUpdate,
    confirmation: Confirmation,
) -> OperationResult<Updated> {
    let id = lookup::node(&cluster.state(), given)?.id;
    if update.role == Some(Role::Manager) {
        cluster.streams().wait_for_reconnect(id).await;
    }

    let attempt = || async {
        let mut baseline = None;
        if update.availability == Some(Availability::Drain) || update.role == Some(Role::Worker) {
            baseline = Some(Baseline::take(cluster).await);
        }

        let (changes, mut warnings) = check_update(cluster, given, update.clone())?;
        let state = cluster.state();
        risks::check(&state, &changes, confirmation)?;

        let mut moving_services = BTreeSet::new();
        if update.availability == Some(Availability::Drain) {
            let drained = dry_run::apply_changes(&state, &changes);
            moving_services = requests::risks::movable_services(&drained, id);
        }

        cluster.commit(changes.clone()).await?;
        if let Some(baseline) = baseline {
            warnings.extend(baseline.warnings(changes).await);
        }

        Ok(Updated {
            id,
            warnings,
            moving_services,
        })
    };
    retry_on_conflict(attempt).await
}

/// Checks a change of a node against the state, and against the nodes that respond. Returns the
/// changes and warnings.
pub(super) fn check_update(
    cluster: &ClusterHandle,
    given: &str,
    update: NodeUpdate,
) -> OperationResult<(Vec<Change>, Vec<String>)> {
    let voters = cluster.raft_node().voters();
    let state = cluster.state();
    let responds = |node| match state.node(node).map(|it| it.spec.role) {
        Some(Role::Manager) => voters.answering.contains(&node),
        Some(Role::Worker) | None => cluster.streams().is_connected(node),
    };

    Ok(requests::update_node(&state, given, update, responds)?)
}

/// Removes a node, and returns warnings.
pub(crate) async fn remove(
    cluster: &ClusterHandle,
    given: &str,
    force: bool,
    confirmation: Confirmation,
) -> OperationResult<Vec<String>> {
    let baseline = Baseline::take(cluster).await;
    let state = cluster.state();
    let mut changes = requests::remove_node(&state, given, force)?;
    risks::check(&state, &changes, confirmation)?;

    // The removed node still has the old key.
    changes.push(Change::SetPeerKey {
        key: new_peer_key(),
    });
    cluster.commit(changes.clone()).await?;

    Ok(baseline.warnings(changes).await)
}
