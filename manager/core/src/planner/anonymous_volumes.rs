//! Anonymous volumes, such as the `VOLUME /data` of an image that the service does not mount.
//!
//! As under `docker compose up`, the next container of a slot gets those of the previous one. They
//! have no home: a task prefers their node, but a failover leaves them behind.

use crate::planner::draft::Draft;
use crate::planner::reported_state::ReportedState;
use common::NodeId;
use common::service::{Service, TaskSpec};
use common::task::{DesiredState, Slot, Task};
use std::collections::{BTreeMap, BTreeSet};

/// Whether a task gets the volumes of the previous one. Each run of a job starts without them.
pub(crate) fn are_kept(service: &Service) -> bool {
    !service.spec.mode.is_job()
}

/// Returns the paths of the anonymous volumes in the container. Those of the image are known once
/// some node has the image.
pub(crate) fn all<'a>(reported: &'a ReportedState, spec: &'a TaskSpec) -> BTreeSet<&'a str> {
    spec.container
        .anonymous_volumes(reported.volumes_of_image(&spec.container.image))
}

/// Returns the anonymous volumes that outlive a task with this spec.
pub(crate) fn kept<'a>(
    reported: &'a ReportedState,
    service: &Service,
    spec: &'a TaskSpec,
) -> BTreeSet<&'a str> {
    if are_kept(service) {
        all(reported, spec)
    } else {
        BTreeSet::new()
    }
}

/// Returns the node of the last task, for each slot with anonymous volumes.
///
/// That task's spec counts, because no node may have the image of an update yet.
pub(crate) fn nodes_by_slot(draft: &Draft<'_>, service: &Service) -> BTreeMap<Slot, NodeId> {
    let mut specs = service
        .history
        .iter()
        .map(|it| &it.spec.task)
        .chain([&service.spec.task]);
    if specs.all(|it| kept(draft.reported, service, it).is_empty()) {
        return BTreeMap::new();
    }

    let has_volumes = |task: &&Task| {
        let spec = service.task_spec(task.template);
        task.ran.is_some()
            && task.desired != DesiredState::Remove
            && !kept(draft.reported, service, spec).is_empty()
    };
    let mut tasks: Vec<&Task> = draft.tasks_of(service.id).filter(has_volumes).collect();

    // A later entry of a slot replaces an earlier one.
    tasks.sort_by_key(|it| it.ran);
    tasks
        .iter()
        .filter_map(|it| Some((it.slot, it.placement.node()?)))
        .collect()
}
