//! The last measurements of each node, which may explain why it has failed.
//!
//! An agent's own history is lost with its power. So each manager keeps a few minutes in memory,
//! and sets them aside when a node returns after an interruption.

use crate::state::State;
use common::node::load::Measurement;
use common::{NodeId, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// These are five minutes, because a node measures every ten seconds.
const MEASUREMENTS_MAX: usize = 30;
/// A shorter gap can result from an election, or from the delay between the managers.
const INTERRUPTION_MIN: Duration = Duration::from_secs(35);

/// What one manager has received about all nodes.
#[derive(Debug, Default)]
pub struct Measurements {
    nodes: BTreeMap<NodeId, Series>,
}

/// The measurements of one node. The newest one of each list comes first.
#[derive(Debug, Default)]
struct Series {
    recent: VecDeque<Measurement>,
    before_interruption: VecDeque<Measurement>,
}

impl Measurements {
    /// Adds a measurement, and returns whether it is new. Agents and leaders repeat their last one.
    pub fn add(&mut self, node: NodeId, new: Measurement) -> bool {
        let series = self.nodes.entry(node).or_default();

        // Any two samples differ, at least in the time that the node's certificate has left.
        if let Some(last) = series.recent.front()
            && (last.load == new.load || last.received.at > new.received.at)
        {
            return false;
        }

        if series.is_interrupted(new.received.at) {
            series.before_interruption = std::mem::take(&mut series.recent);
        }
        series.recent.truncate(MEASUREMENTS_MAX - 1);
        series.recent.push_front(new);
        true
    }

    pub fn forget_removed_nodes(&mut self, state: &State) {
        self.nodes.retain(|node, _| state.node(*node).is_some());
    }

    /// Returns the newest measurement of each node.
    pub fn newest(&self) -> impl Iterator<Item = (NodeId, &Measurement)> {
        self.nodes
            .iter()
            .filter_map(|(node, series)| Some((*node, series.recent.front()?)))
    }

    /// Returns the measurements before the node's current or last interruption, the newest first.
    pub fn last(&self, state: &State, node: NodeId, now: Timestamp) -> Vec<Measurement> {
        let Some(series) = self.nodes.get(&node) else {
            return Vec::new();
        };

        let is_down = state
            .node(node)
            .is_some_and(|it| it.status.state.is_without_heartbeats());
        if is_down || series.is_interrupted(now) {
            series.recent.clone().into()
        } else {
            series.before_interruption.clone().into()
        }
    }
}

impl Series {
    fn is_interrupted(&self, now: Timestamp) -> bool {
        let last = self.recent.front();
        last.is_some_and(|it| now.since(it.received.at) >= INTERRUPTION_MIN)
    }
}
