//! The placement preference `spread`: places tasks evenly over the values of node labels.

use super::candidate::Candidate;
use super::task_group::TaskGroup;
use crate::planner::draft::Draft;
use common::node::Node;
use std::collections::BTreeMap;

/// The service's tasks in each zone. A zone is a value of the first label, or of the first labels
/// together.
pub(crate) struct Zones(BTreeMap<Vec<String>, u32>);

/// Sets the values of the labels. Nodes without a label are a zone, too.
pub(crate) fn annotate(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    let labels = &group.spec.spread;
    if labels.is_empty() {
        return;
    }

    for candidate in candidates {
        let Some(node) = draft.node(candidate.node) else {
            continue;
        };
        candidate.zone = labels
            .iter()
            .map(|it| label_value(node, it).cloned().unwrap_or_default())
            .collect();
    }
}

fn label_value<'a>(node: &'a Node, label: &str) -> Option<&'a String> {
    if let Some(key) = label.strip_prefix("node.labels.") {
        return node.spec.labels.get(key);
    }
    let key = label.strip_prefix("engine.labels.")?;
    node.description.engine.labels.get(key)
}

impl Zones {
    pub(crate) fn count(candidates: &[Candidate]) -> Zones {
        let mut zones = Zones(BTreeMap::new());
        for candidate in candidates {
            zones.add(candidate, candidate.service_tasks);
        }
        zones
    }

    pub(crate) fn add(&mut self, candidate: &Candidate, tasks: u32) {
        for labels in 1..=candidate.zone.len() {
            *self.0.entry(candidate.zone[..labels].to_vec()).or_default() += tasks;
        }
    }

    /// The number of tasks in the candidate's zones, the largest zone first.
    pub(crate) fn tasks(&self, candidate: &Candidate) -> Vec<u32> {
        let zones = (1..=candidate.zone.len()).map(|labels| &candidate.zone[..labels]);
        zones
            .map(|it| self.0.get(it).copied().unwrap_or_default())
            .collect()
    }
}
