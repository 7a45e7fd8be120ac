//! Updates the record of volumes and their nodes from node reports and running tasks.

use crate::planner::draft::Draft;
use crate::state::change::{Change, VolumeChange};
use crate::state::volumes::{local_volumes, policy};
use common::NodeId;
use common::service::Service;
use common::task::Task;
use common::volume::VolumePolicy;
use std::collections::BTreeSet;

/// Services whose tasks must run where the volume's data is, including services being removed.
pub(crate) fn services_pinned_to_volume<'a>(
    draft: &'a Draft<'_>,
    volume: &'a str,
) -> impl Iterator<Item = &'a Service> {
    let is_pinned = move |service: &Service| {
        let spec = &service.spec.task;
        local_volumes(spec).any(|(name, _)| name == volume)
            && policy(service, spec, volume) == VolumePolicy::Strict
    };
    draft.state.services().map(|it| &**it).filter(move |it| is_pinned(it))
}

/// Nodes with a live task that is pinned to the volume's data.
pub(crate) fn nodes_with_pinned_tasks(draft: &Draft<'_>, volume: &str) -> BTreeSet<NodeId> {
    let tasks = services_pinned_to_volume(draft, volume).flat_map(|it| draft.tasks_of(it.id));
    tasks.filter(|it| it.is_live()).filter_map(|it| it.placement.node()).collect()
}

/// Volumes whose home must change to this node, because the task is pinned to them and no pinned
/// task runs on their current home. That happens when a service is scaled down to one replica.
fn volumes_to_rehome(draft: &Draft<'_>, task: &Task, node: NodeId) -> Vec<String> {
    let (Some(service), Some(spec)) = (draft.service(task.service), draft.spec(task)) else {
        return Vec::new();
    };
    if !task.is_live() || task.ran.is_none() {
        return Vec::new();
    }
    let is_strict = |name: &str| policy(service, spec, name) == VolumePolicy::Strict;
    let is_elsewhere = |name: &str| {
        draft.state.volume(name).is_some_and(|it| {
            let home = it.home.filter(|home| nodes_with_pinned_tasks(draft, name).contains(home));
            it.holders.contains_key(&node) && it.home != Some(node) && home.is_none()
        })
    };
    let names = local_volumes(spec).map(|(name, _)| name);
    names.filter(|it| is_strict(it) && is_elsewhere(it)).map(str::to_owned).collect()
}

/// Records changes in the node's volumes: new ones that its tasks mount, removed ones and new
/// homes.
pub(crate) fn record_reported_volumes(draft: &mut Draft<'_>, node: NodeId) {
    let has_no_volumes = draft.state.volumes().next().is_none()
        && draft.reported.volumes_of(node).is_none_or(BTreeSet::is_empty);
    if draft.node(node).is_none() || has_no_volumes {
        return;
    }
    // Without tasks that this plan removes.
    let tasks: Vec<&Task> = draft.state.tasks_on(node).filter_map(|it| draft.task(it.id)).collect();
    let moved: BTreeSet<String> =
        tasks.iter().flat_map(|it| volumes_to_rehome(draft, it, node)).collect();
    let mut changes: Vec<VolumeChange> =
        moved.into_iter().map(|volume| VolumeChange::MoveHome { volume, node }).collect();
    // The old report of a down node would bring back a volume that a user has forgotten.
    if let Some(names) = draft.reported.volumes_of(node).filter(|_| draft.state.is_up(node)) {
        let specs = tasks.iter().filter_map(|it| draft.state.task_spec(it));
        let is_new = |name: &str| names.contains(name) && !draft.state.has_volume(node, name);
        let found: BTreeSet<&str> = specs
            .flat_map(|it| local_volumes(it))
            .map(|(name, _)| name)
            .filter(|it| is_new(it))
            .collect();
        let leaving = draft.state.volumes().filter(|it| it.is_leaving(node));
        let gone = leaving.filter(|it| !names.contains(&it.name)).map(|it| it.name.clone());
        let found = found.into_iter().map(|it| VolumeChange::Found { volume: it.to_owned(), node });
        changes.extend(found);
        changes.extend(gone.map(|volume| VolumeChange::Gone { volume, node }));
    }
    changes.into_iter().for_each(|it| draft.push(Change::Volume(it)));
}
