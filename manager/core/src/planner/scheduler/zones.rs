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
    let value = |node: &Node, label: &String| {
        let labels = [
            ("node.labels.", &node.spec.labels),
            ("engine.labels.", &node.description.engine.labels),
        ];
        let found = labels
            .iter()
            .find_map(|(prefix, it)| it.get(label.strip_prefix(prefix)?));
        found.cloned().unwrap_or_default()
    };
    for candidate in candidates
        .iter_mut()
        .filter(|_| !group.spec.spread.is_empty())
    {
        let Some(node) = draft.node(candidate.node) else {
            continue;
        };
        candidate.zone = group.spec.spread.iter().map(|it| value(node, it)).collect();
    }
}

impl Zones {
    pub(crate) fn count(candidates: &[Candidate]) -> Zones {
        let mut zones = Zones(BTreeMap::new());
        candidates
            .iter()
            .for_each(|it| zones.add(it, it.service_tasks));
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
