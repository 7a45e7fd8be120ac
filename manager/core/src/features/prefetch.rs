//! Decides which nodes copy the image of a rolling update before their turn. Nodes that copy at the
//! same time share one export, so the source does not write the image to its disk for each of them.

use super::spare_copies::ImageCopy;
use crate::planner::reported_state::ReportedState;
use crate::state::State;
use common::container::ImageShare;
use common::service::Service;
use common::service::update::UpdateState;
use common::task::Task;
use common::{NodeId, ServiceId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// For each service, the task template whose image was requested.
#[derive(Debug, Clone, Default)]
pub struct Prefetches(BTreeMap<ServiceId, Version>);

impl Prefetches {
    pub fn is_due(&self, state: &State) -> bool {
        state.active_services().any(|it| self.is_due_for(state, it))
    }

    /// Returns the copies to request now, once for each update. An update stays due while no node
    /// has its image, because the first one still pulls it.
    pub fn next(&mut self, state: &State, reported: &ReportedState) -> Vec<ImageCopy> {
        self.0.retain(|id, _| state.service(*id).is_some());
        let mut copies = Vec::new();
        for service in state.active_services() {
            let image = &service.spec.task.container.image;
            let mut sources = reported.image_sources(state.nodes().map(|it| &**it), image);
            if self.is_due_for(state, service) && sources.next().is_some() {
                self.0.insert(service.id, service.template);
                let nodes = waiting_nodes(state, service);
                copies.extend(nodes.filter_map(|it| copy(state, reported, service, it)));
            }
        }

        copies
    }

    fn is_due_for(&self, state: &State, service: &Service) -> bool {
        service
            .update
            .as_ref()
            .is_some_and(|it| it.state == UpdateState::Updating)
            && service.spec.task.container.image_share != ImageShare::Never
            && self.0.get(&service.id) != Some(&service.template)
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

/// Returns `None` if the node has the image, or if no node has it for this processor.
fn copy(
    state: &State,
    reported: &ReportedState,
    service: &Service,
    node: NodeId,
) -> Option<ImageCopy> {
    let container = &service.spec.task.container;
    let wanted = container
        .platform
        .as_ref()
        .unwrap_or(&state.node(node)?.description.platform);
    let mut sources = reported.image_sources(state.nodes().map(|it| &**it), &container.image);
    let is_available =
        sources.any(|(_, it)| it.platform.arch == wanted.arch && wanted.runs(&it.platform));
    let is_missing = reported.has_image(node, &container.image) == Some(false);
    (is_available && is_missing).then(|| ImageCopy {
        node,
        image: container.image.clone(),
        platform: wanted.clone(),
    })
}
