//! The table of tasks. They are grouped by service, because the planner reads and changes them so.

use super::shared_map::{SharedMap, serialize_entries};
use common::task::Task;
use common::{NodeId, ServiceId, TaskId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The table of all tasks, grouped by service. Snapshots contain it as a map from IDs to tasks.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TaskTable {
    by_service: SharedMap<ServiceId, SharedMap<TaskId, Arc<Task>>>,
    services: SharedMap<TaskId, ServiceId>,
    by_node: SharedMap<NodeId, SharedMap<TaskId, ServiceId>>,
}

impl TaskTable {
    pub(crate) fn len(&self) -> usize {
        self.services.len()
    }

    pub(crate) fn get(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.get_of_service(*self.services.get(&id)?, id)
    }

    fn get_of_service(&self, service: ServiceId, id: TaskId) -> Option<&Arc<Task>> {
        self.by_service.get(&service)?.get(&id)
    }

    /// Returns all tasks, ordered by service.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.by_service.values().flat_map(SharedMap::values)
    }

    pub(crate) fn of_service(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_service
            .get(&service)
            .into_iter()
            .flat_map(SharedMap::values)
    }

    pub(crate) fn count_of_service(&self, service: ServiceId) -> usize {
        self.by_service.get(&service).map_or(0, SharedMap::len)
    }

    pub(crate) fn on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.ids_on(node)
            .filter_map(|(id, service)| self.get_of_service(service, id))
    }

    pub(crate) fn services_on_node(&self, node: NodeId) -> impl Iterator<Item = ServiceId> {
        self.ids_on(node).map(|(_, service)| service)
    }

    fn ids_on(&self, node: NodeId) -> impl Iterator<Item = (TaskId, ServiceId)> {
        self.by_node
            .get(&node)
            .into_iter()
            .flat_map(SharedMap::iter)
            .copied()
    }

    /// Returns the previous record. A task keeps its service, and its node once it has one.
    pub(crate) fn insert(&mut self, task: Arc<Task>) -> Option<Arc<Task>> {
        let id = task.id;
        let service = task.service;
        let node = task.placement.node();

        let previous = self.by_service.get_or_default(service).insert(id, task);
        if previous.is_none() {
            self.services.insert(id, service);
        }

        let had_node = previous
            .as_ref()
            .is_some_and(|it| it.placement.node().is_some());
        if let Some(node) = node
            && !had_node
        {
            self.by_node.get_or_default(node).insert(id, service);
        }
        previous
    }

    pub(crate) fn remove(&mut self, id: TaskId) -> Option<Arc<Task>> {
        let service = self.services.remove(&id)?;
        let task = self.by_service.get_mut(&service)?.remove(&id)?;

        self.by_service
            .remove_if(&service, |tasks| tasks.len() == 0);
        if let Some(node) = task.placement.node() {
            self.by_node.remove_if(&node, |tasks| {
                tasks.remove(&id);
                tasks.len() == 0
            });
        }
        Some(task)
    }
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
