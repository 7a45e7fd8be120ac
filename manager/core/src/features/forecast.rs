//! The forecast: what would happen if one node lost its power now.
//!
//! It has no rules of its own for placement or failover. A `trial` runs the real planner on a copy
//! of the state in which the node is down, and `failure` compares the tasks before and after it.

mod agents;
mod budget;
mod causes;
mod failure;
mod remedies;
mod trial;

use crate::planner::reported_state::ReportedState;
use crate::state::State;
use crate::state::change::Change;
use crate::status::ClusterView;
use crate::status::network::separated_managers;
use budget::{Budget, Exhausted};
use common::forecast::{Affected, Effect, Forecast, NodeForecast, QuorumOutcome};
use common::{NodeId, Stamp};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use trial::Trial;

const LISTED_NODES_MAX: usize = 8;

/// A copy of all that a forecast reads, so that the leader can continue meanwhile.
#[derive(Debug, Clone)]
pub struct ClusterCopy {
    state: State,
    reported: ReportedState,
    now: Stamp,
    managers: Managers,
    /// The pairs that cannot vote for each other, each with the lower ID first.
    separated_managers: BTreeSet<[NodeId; 2]>,
}

/// The managers according to Raft. A node that was just promoted does not vote yet.
#[derive(Debug, Clone)]
pub struct Managers {
    pub voters: BTreeSet<NodeId>,
    pub responding: BTreeSet<NodeId>,
}

impl ClusterCopy {
    pub fn new(view: ClusterView<'_>, managers: Managers) -> ClusterCopy {
        ClusterCopy {
            state: view.state.clone(),
            reported: view.reported.clone(),
            now: view.now,
            managers,
            separated_managers: separated_managers(view),
        }
    }

    fn quorum_without(&self, node: NodeId) -> QuorumOutcome {
        let Managers { voters, responding } = &self.managers;
        let mut remaining = voters & responding;
        remaining.remove(&node);

        let votes_for = |candidate: NodeId| {
            let pairs = remaining
                .iter()
                .map(|it| [candidate.min(*it), candidate.max(*it)]);
            pairs
                .filter(|it| !self.separated_managers.contains(it))
                .count()
        };

        if remaining.iter().any(|it| 2 * votes_for(*it) > voters.len()) {
            QuorumOutcome::Kept
        } else if remaining.len() == 1 && voters.len() == 2 {
            QuorumOutcome::LostUntilRecovery
        } else {
            QuorumOutcome::Lost
        }
    }
}

/// Returns the forecast for the nodes whose failures are the worst. It is empty for a cluster of
/// one node, where it would be obvious.
pub fn of_cluster(cluster: &ClusterCopy) -> Forecast {
    if cluster.state.node_count() == 1 {
        return Forecast::default();
    }

    let mut forecast = examine(cluster, &nodes_by_risk(cluster), &mut Budget::for_status());

    forecast.nodes.sort_by_key(|it| {
        let worst = it.effects.first().map(Effect::harm);
        (it.quorum == QuorumOutcome::Kept, Reverse(worst))
    });
    forecast.omitted = forecast.nodes.len().saturating_sub(LISTED_NODES_MAX) as u64;
    forecast.nodes.truncate(LISTED_NODES_MAX);

    forecast.nodes.sort_by(|a, b| a.node.cmp(&b.node));
    forecast
}

/// Returns the forecast for one node. It is empty if the node is down already.
pub fn of_node(cluster: &ClusterCopy, node: NodeId) -> Forecast {
    if !cluster.state.is_up(node) {
        return Forecast::default();
    }

    examine(cluster, &[node], &mut Budget::for_command())
}

/// Returns a warning for all that survives any one failure now, but not after these changes.
/// There are none if the cluster is too large for the comparison.
pub fn warnings(cluster: &ClusterCopy, changes: Vec<Change>) -> Vec<String> {
    if changes.is_empty() || cluster.state.node_count() == 1 {
        return Vec::new();
    }

    let budget = &mut Budget::for_command();
    let before = examine(cluster, &nodes_by_risk(cluster), budget);
    let Ok(changed) = after_changes(cluster, changes, budget) else {
        return Vec::new();
    };
    let after = examine(&changed, &nodes_by_risk(&changed), budget);

    let effects_before = before.nodes.iter().flat_map(|it| &it.effects);
    let mut known: BTreeSet<&Affected> = effects_before
        .filter(|it| it.outcome.cause().is_some())
        .map(|it| &it.subject)
        .collect();

    let mut warnings = Vec::new();
    for failure in &after.nodes {
        for effect in &failure.effects {
            if let Some(text) = warning(&cluster.state, failure, effect)
                && known.insert(&effect.subject)
            {
                warnings.push(text);
            }
        }
    }
    warnings
}

fn warning(before: &State, failure: &NodeForecast, effect: &Effect) -> Option<String> {
    let cause = effect.outcome.cause()?;
    let subject = &effect.subject;

    // Most new services have data on one node. That is normal, and `skep status` shows it.
    if let Affected::Service(name) = subject {
        before.service_named(name.as_str())?;
    }

    let node = &failure.node;
    let cause = cause.text();
    Some(format!(
        "after this change, {subject} stays down if {node} fails, because {cause}"
    ))
}

/// Examines the nodes in this order, until the budget is exhausted.
fn examine(cluster: &ClusterCopy, nodes: &[NodeId], budget: &mut Budget) -> Forecast {
    let examined: Vec<_> = nodes
        .iter()
        .filter_map(|it| cluster.state.node(*it))
        .map_while(|it| failure::forecast(cluster, it, budget).ok())
        .collect();

    Forecast {
        omitted: 0,
        unexamined: (nodes.len() - examined.len()) as u64,
        nodes: examined,
    }
}

/// Returns the cluster as it is when the planner and the agents have carried out the changes.
fn after_changes(
    cluster: &ClusterCopy,
    changes: Vec<Change>,
    budget: &mut Budget,
) -> Result<ClusterCopy, Exhausted> {
    if changes.is_empty() {
        return Ok(cluster.clone());
    }

    let mut trial = Trial::after(cluster, changes);
    trial.settle(budget)?;
    Ok(trial.cluster)
}

/// Returns the nodes that are up. Managers and primaries come first, in case the budget does not
/// last.
fn nodes_by_risk(cluster: &ClusterCopy) -> Vec<NodeId> {
    let state = &cluster.state;
    let primaries: BTreeSet<NodeId> = state.volumes().filter_map(|it| it.primary_node()).collect();

    let mut nodes: Vec<NodeId> = state.nodes().map(|it| it.id).collect();
    nodes.retain(|it| state.is_up(*it));
    nodes.sort_by_key(|it| Reverse((cluster.managers.voters.contains(it), primaries.contains(it))));
    nodes
}
