//! Decides which nodes copy the image of a rolling update before their turn. Nodes that copy at the
//! same time share one export, so the source does not write the image to its disk for each of them.
//!
//! The target of a move or a standby copies the images of the volumes' services in the same way.

use super::spare_copies::ImageCopy;
use crate::planner::reported_state::ReportedState;
use crate::state::State;
use common::container::ImageShare;
use common::service::Service;
use common::service::update::UpdateState;
use common::task::Task;
use common::{NodeId, ServiceId, SnapshotId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The updates and replications for which nodes were already asked to copy images in advance.
#[derive(Debug, Clone, Default)]
pub struct Prefetches {
    /// For each service, the task template.
    templates: BTreeMap<ServiceId, Version>,
    replications: BTreeSet<SnapshotId>,
}

impl Prefetches {
    pub fn is_due(&self, state: &State) -> bool {
        state.active_services().any(|it| self.is_due_for(state, it))
            || receiving(state).any(|it| !self.replications.contains(&it))
    }

    /// Returns the copies to request now, once for each update. An update stays due while no node
    /// has its image, because the first one still pulls it.
    pub fn next(&mut self, state: &State, reported: &ReportedState) -> Vec<ImageCopy> {
        self.templates.retain(|id, _| state.service(*id).is_some());
        let mut copies = Vec::new();
        for service in state.active_services() {
            let image = &service.spec.task.container.image;
            let mut sources = reported.image_sources(state.nodes().map(|it| &**it), image);
            if self.is_due_for(state, service) && sources.next().is_some() {
                self.templates.insert(service.id, service.template);
                let nodes = waiting_nodes(state, service);
                copies.extend(
                    nodes.filter_map(|it| ImageCopy::for_service(state, reported, service, it)),
                );
            }
        }

        if receiving(state).any(|it| !self.replications.contains(&it)) {
            self.replications = receiving(state).collect();
            copies.extend(ImageCopy::for_replications(state, reported));
        }
        copies
    }

    fn is_due_for(&self, state: &State, service: &Service) -> bool {
        service
            .update
            .as_ref()
            .is_some_and(|it| it.state == UpdateState::Updating)
            && service.spec.task.container.image_share != ImageShare::Never
            && self.templates.get(&service.id) != Some(&service.template)
            && !nodes_with(state, service, |it| it.template == service.template).is_empty()
    }
}

/// Returns the nodes that have only tasks with a previous spec, and will probably get their
/// replacements.
fn waiting_nodes(state: &State, service: &Service) -> impl Iterator<Item = NodeId> {
    let has_same_constraints = |task: &Task| {
        state
            .task_spec(task)
            .is_some_and(|it| it.constraints == service.spec.task.constraints)
    };

    let updated = nodes_with(state, service, |it| it.template == service.template);
    let suitable = nodes_with(state, service, has_same_constraints);
    (&suitable - &updated).into_iter()
}

/// Returns the nodes that are up and have a matching live task of the service.
fn nodes_with(
    state: &State,
    service: &Service,
    matches: impl Fn(&Task) -> bool,
) -> BTreeSet<NodeId> {
    let tasks = state
        .tasks_of(service.id)
        .map(Arc::as_ref)
        .filter(|it| it.is_live() && matches(it));
    tasks
        .filter_map(|it| it.placement.node())
        .filter(|it| state.is_up(*it))
        .collect()
}

/// Returns the standbys and operations, whose nodes will need the images of their volumes.
fn receiving(state: &State) -> impl Iterator<Item = SnapshotId> {
    let standbys = state.standbys().map(|it| it.id);
    standbys.chain(state.volume_operations().map(|it| it.id))
}
