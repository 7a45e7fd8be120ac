//! The tasks of one node: an immutable list, because clones of the state share it.
//!
//! A deployment adds one task to each of thousands of nodes. To copy all their lists would take a
//! third of the time to apply it, so additions are linked, and merged only now and then.

use common::{ServiceId, TaskId};
use std::sync::Arc;

/// After this many additions, the list is merged into one vector.
const ADDED_MAX: u32 = 32;

#[derive(Debug, Clone, Default)]
pub(super) struct NodeTasks {
    list: Option<Arc<List>>,
    added: u32,
}

#[derive(Debug)]
enum List {
    Merged(Vec<(TaskId, ServiceId)>),
    Added((TaskId, ServiceId), Option<Arc<List>>),
}

impl NodeTasks {
    pub(super) fn sorted(&self) -> Vec<(TaskId, ServiceId)> {
        let mut tasks = Vec::new();
        let mut next = self.list.as_deref();
        while let Some(List::Added(task, older)) = next {
            tasks.push(*task);
            next = older.as_deref();
        }
        if let Some(List::Merged(merged)) = next {
            tasks.reserve_exact(merged.len());
            tasks.extend_from_slice(merged);
        }

        // The stable sort is faster for a list that is mostly sorted.
        tasks.sort();
        tasks
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_none()
    }

    pub(super) fn add(&mut self, task: TaskId, service: ServiceId) {
        self.list = Some(Arc::new(List::Added((task, service), self.list.take())));
        self.added += 1;
        if self.added == ADDED_MAX {
            *self = NodeTasks::merged(self.sorted());
        }
    }

    pub(super) fn remove(&mut self, task: TaskId) {
        let mut tasks = self.sorted();
        tasks.retain(|(it, _)| *it != task);
        *self = NodeTasks::merged(tasks);
    }

    fn merged(tasks: Vec<(TaskId, ServiceId)>) -> NodeTasks {
        NodeTasks {
            list: (!tasks.is_empty()).then(|| Arc::new(List::Merged(tasks))),
            added: 0,
        }
    }
}

/// Lists with the same tasks are equal, however they were built.
impl PartialEq for NodeTasks {
    fn eq(&self, other: &NodeTasks) -> bool {
        self.sorted() == other.sorted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::IdGen;
    use std::collections::BTreeMap;

    #[test]
    fn it_behaves_like_a_sorted_map_and_clones_do_not_change() {
        let mut tasks = NodeTasks::default();
        let mut model = BTreeMap::new();
        let mut random = IdGen::from_seed(1);
        let mut clones = Vec::new();
        for additions in [1, 31, 32, 33, 100] {
            for _ in 0..additions {
                let task = random.task();
                let service = ServiceId(random.next_u64());
                tasks.add(task, service);
                model.insert(task, service);
                clones.push((tasks.clone(), model.clone()));
            }
            while let Some((task, _)) = model.pop_last() {
                assert!(!tasks.is_empty());
                tasks.remove(task);
                clones.push((tasks.clone(), model.clone()));
            }
            assert!(tasks.is_empty());
        }
        for (tasks, model) in clones {
            assert!(tasks.sorted().into_iter().eq(model));
        }
    }
}
