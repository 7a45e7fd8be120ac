//! Changes within a segment or a service. One more replica beside a thousand is one row.

use super::{MapUpdate, MappedService, MappedTask, NetworkMap, Segment};
use crate::network::{ListeningPorts, Subnet};
use crate::{NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The changes to the address blocks that nodes have in one network.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BlockRows {
    pub put: BTreeMap<Subnet, NodeId>,
    pub remove: BTreeSet<Subnet>,
}

/// The changes to the tasks of one service in the network map.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceRows {
    pub put: Vec<MappedTask>,
    pub remove: BTreeSet<TaskId>,
    /// With `None`, the last known ports still apply.
    pub listening_ports: Option<ListeningPorts>,
}

impl Segment {
    /// Returns what a node needs that sends nothing to the network.
    #[must_use]
    pub fn without_blocks(&self) -> Segment {
        Segment {
            name: self.name.clone(),
            blocks: BTreeMap::new(),
            ..*self
        }
    }
}

impl MappedService {
    /// Returns all fields that [`ServiceRows`] cannot change.
    pub(super) fn settings(&self) -> impl Eq + std::hash::Hash {
        let MappedService {
            name,
            endpoints,
            ports,
            routes,
            name_servers,
            tasks: _,
            listening_ports: _,
        } = self;
        (name, endpoints, ports, routes, name_servers)
    }
}

impl MapUpdate {
    /// Replaces whole segments and services by their changed rows, if nothing else has changed.
    pub(super) fn reduce_to_rows(&mut self, old: &NetworkMap) {
        self.segments
            .put
            .retain(|id, new| match old.segments.get(id) {
                Some(old) if old.without_blocks() == new.without_blocks() => {
                    self.block_rows
                        .insert(*id, Arc::new(BlockRows::between(old, new)));
                    false
                }
                Some(_) | None => true,
            });

        self.services
            .put
            .retain(|id, new| match old.services.get(id) {
                Some(old) if old.settings() == new.settings() => {
                    self.service_rows
                        .insert(*id, Arc::new(ServiceRows::between(old, new)));
                    false
                }
                Some(_) | None => true,
            });
    }

    pub(super) fn apply_rows_to(&self, map: &mut NetworkMap) {
        for (id, rows) in &self.block_rows {
            if let Some(segment) = map.segments.get_mut(id) {
                rows.apply_to(Arc::make_mut(segment));
            }
        }
        for (id, rows) in &self.service_rows {
            if let Some(service) = map.services.get_mut(id) {
                rows.apply_to(Arc::make_mut(service));
            }
        }
    }
}

impl BlockRows {
    fn between(old: &Segment, new: &Segment) -> BlockRows {
        let mut put = new.blocks.clone();
        put.retain(|block, node| old.blocks.get(block) != Some(node));

        let gone = old.blocks.keys().filter(|it| !new.blocks.contains_key(it));
        BlockRows {
            put,
            remove: gone.copied().collect(),
        }
    }

    fn apply_to(&self, segment: &mut Segment) {
        segment.blocks.retain(|it, _| !self.remove.contains(it));
        segment.blocks.extend(&self.put);
    }
}

impl ServiceRows {
    fn between(old: &MappedService, new: &MappedService) -> ServiceRows {
        let mut unmatched = BTreeMap::from_iter(old.tasks.iter().map(|it| (it.id, it)));
        let changed = new
            .tasks
            .iter()
            .filter(|it| unmatched.remove(&it.id) != Some(*it));

        ServiceRows {
            put: changed.cloned().collect(),
            remove: unmatched.into_keys().collect(),
            listening_ports: new.listening_ports.clone(),
        }
    }

    fn apply_to(&self, service: &mut MappedService) {
        let replaced = BTreeSet::from_iter(self.put.iter().map(|it| it.id));

        let tasks = &mut service.tasks;
        tasks.retain(|it| !self.remove.contains(&it.id) && !replaced.contains(&it.id));
        tasks.extend_from_slice(&self.put);
        tasks.sort_by_key(|it| (it.slot, it.id));

        if self.listening_ports.is_some() {
            service.listening_ports.clone_from(&self.listening_ports);
        }
    }
}
