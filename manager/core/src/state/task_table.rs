//! The table of tasks. They are grouped by service, because the planner reads and changes them so.

use super::shared_map::{SharedMap, serialize_entries};
use common::task::Task;
use common::{NodeId, ServiceId, TaskId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Snapshots contain it as a map from IDs to tasks.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TaskTable {
    by_service: SharedMap<ServiceId, SharedMap<TaskId, Arc<Task>>>,
    /// By [`TaskId::suffix`], so that the tasks of a service are close to each other here too.
    service_of: SharedMap<u64, SharedMap<TaskId, ServiceId>>,
    /// Sorted. Each change copies the list: with the few hundred tasks that a Docker Engine can
    /// run, that is cheaper than a nested map.
    by_node: SharedMap<NodeId, Arc<[(TaskId, ServiceId)]>>,
    len: usize,
}

impl TaskTable {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.get_of_service(*self.service_of.get(&id.suffix())?.get(&id)?, id)
    }

    pub(crate) fn get_of_service(&self, service: ServiceId, id: TaskId) -> Option<&Arc<Task>> {
        self.by_service.get(&service)?.get(&id)
    }

    /// Ordered by service.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.by_service.values().flat_map(SharedMap::values)
    }

    pub(crate) fn of_service(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_service.get(&service).into_iter().flat_map(SharedMap::values)
    }

    pub(crate) fn count_of_service(&self, service: ServiceId) -> usize {
        self.by_service.get(&service).map_or(0, SharedMap::len)
    }

    pub(crate) fn on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.ids_on(node).iter().filter_map(|(id, service)| self.get_of_service(*service, *id))
    }

    pub(crate) fn services_on_node(&self, node: NodeId) -> impl Iterator<Item = ServiceId> {
        self.ids_on(node).iter().map(|(_, service)| *service)
    }

    fn ids_on(&self, node: NodeId) -> &[(TaskId, ServiceId)] {
        self.by_node.get(&node).map_or(&[], |it| it)
    }

    /// Returns the previous record. A task keeps its service, and its node once it has one.
    pub(crate) fn insert(&mut self, task: Arc<Task>) -> Option<Arc<Task>> {
        let (id, service, node) = (task.id, task.service, task.placement.node());
        let previous = self.by_service.get_or_default(service).insert(id, task);
        if previous.is_none() {
            self.service_of.get_or_default(id.suffix()).insert(id, service);
            self.len += 1;
        }
        if let Some(node) = node
            && previous.as_ref().is_none_or(|it| it.placement.node().is_none())
        {
            let ids = self.by_node.get_or_default(node);
            let (lower, upper) = ids.split_at(ids.partition_point(|(it, _)| *it < id));
            *ids = lower.iter().chain([&(id, service)]).chain(upper).copied().collect();
        }
        previous
    }

    pub(crate) fn remove(&mut self, id: TaskId) -> Option<Arc<Task>> {
        let service = remove_from_group(&mut self.service_of, id.suffix(), id)?;
        self.len -= 1;
        let task = remove_from_group(&mut self.by_service, service, id)?;
        if let Some(node) = task.placement.node() {
            let others: Arc<[_]> =
                self.ids_on(node).iter().copied().filter(|(it, _)| *it != id).collect();
            match others.is_empty() {
                true => self.by_node.remove(&node),
                false => self.by_node.insert(node, others),
            };
        }
        Some(task)
    }
}

fn remove_from_group<K: Ord + Clone, V: Clone>(
    groups: &mut SharedMap<K, SharedMap<TaskId, V>>,
    key: K,
    id: TaskId,
) -> Option<V> {
    let group = groups.get_mut(&key)?;
    let removed = group.remove(&id);
    if group.len() == 0 {
        groups.remove(&key);
    }
    removed
}

impl Serialize for TaskTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_entries(serializer, self.len(), self.all().map(|it| (it.id, it)))
    }
}

impl<'de> Deserialize<'de> for TaskTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TaskTable, D::Error> {
        let mut table = TaskTable::default();
        for task in BTreeMap::<TaskId, Arc<Task>>::deserialize(deserializer)?.into_values() {
            table.insert(task);
        }
        Ok(table)
    }
}
