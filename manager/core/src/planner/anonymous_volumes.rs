//! Anonymous volumes, such as the `VOLUME /data` of an image that the service does not mount.
//!
//! Those of the first replica are [named volumes](common::volume::anonymous), and get a primary
//! like any other. For that, the state must have the volumes of the image, which only nodes can
//! report.
//!
//! Those of several replicas have no primary. As under `docker compose up`, the next container of a
//! slot gets those of the previous one: it prefers their node, but a failover leaves them behind.

use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::change::Change;
use crate::state::primaries;
use common::service::{Mode, Service, ServicePhase};
use common::task::{DesiredState, Slot, Task};
use common::volume::{VolumeName, anonymous};
use common::{NodeId, ServiceId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Records the volumes of the image for which a task waits, if the state lacks some.
///
/// Only the node of a task counts, because another one may have another image under the same tag.
pub(super) fn record_those_of_image(draft: &mut Draft<'_>, service: &Service) {
    if service.phase != ServicePhase::Active {
        return;
    }

    let unrecorded = |task: &Arc<Task>| {
        let (report, _) = draft.reported.newer_than(task.id, task.status.state)?;
        if report.image_volumes.is_empty() {
            return None;
        }

        let container = &service.task_spec(task.template).container;
        let paths = container.unrecorded_volumes(&report.image_volumes, &service.image_volumes);

        (!paths.is_empty()).then(|| (Arc::clone(task), paths))
    };

    // The change marks the service again, so a task with further paths follows in the next plan.
    let state = draft.state;
    let found = state
        .tasks_of(service.id)
        .filter(|it| it.is_live() && service.names_anonymous_volumes(it.slot))
        .find_map(unrecorded);
    let Some((task, paths)) = found else {
        return;
    };

    // The volume may be left from a version that was rolled back. The task must stop in the same
    // commit that lets it create its container, or it would start beside an empty volume.
    let is_elsewhere = |path: &String| {
        let name = VolumeName::new(anonymous::name(service.spec.name.as_str(), path));
        let primary = state.primary(&name);
        primary.is_some() && primary != task.placement.node()
    };
    if service.spec.has_single_replica() && paths.iter().any(is_elsewhere) {
        draft.raise_desired(task.id, DesiredState::Shutdown);
    }

    draft.push(Change::AddImageVolumes {
        task: task.id,
        paths,
    });
}

/// Returns a node with anonymous volumes of a service that has never run, as from an earlier
/// cluster. The first task is placed before its image shows whether it needs them.
pub(super) fn node_with_unrecorded(draft: &Draft<'_>, service: &Service) -> Option<NodeId> {
    let is_new = matches!(service.spec.mode, Mode::Replicated { .. })
        && service.image_volumes.is_empty()
        && draft.tasks_of(service.id).all(|it| it.ran.is_none());
    if !is_new {
        return None;
    }

    let prefix = anonymous::name_prefix(service.spec.name.as_str());
    let has_some = |node: &NodeId| {
        let volumes = draft.reported.volumes_of(*node);
        let next = volumes.and_then(|it| it.range::<String, _>(&prefix..).next());
        next.is_some_and(|(name, _)| {
            name.starts_with(&prefix) && draft.state.primary(&VolumeName::new(name)).is_none()
        })
    };
    draft.nodes().map(|it| it.id).find(has_some)
}

/// Returns the live tasks that have named volumes of their image, each with its node. They may
/// wait for an assignment with these volumes.
pub(crate) fn tasks_with_names(
    state: &State,
    service: ServiceId,
) -> impl Iterator<Item = (NodeId, &Arc<Task>)> {
    let with_volumes = state
        .service(service)
        .filter(|it| !it.image_volumes.is_empty());

    with_volumes.into_iter().flat_map(move |service| {
        state
            .tasks_of(service.id)
            .filter(|it| it.is_live() && service.names_anonymous_volumes(it.slot))
            .filter_map(|it| Some((it.placement.node()?, it)))
    })
}

/// Returns the node of the last task, for each slot whose anonymous volumes have no primary.
pub(crate) fn nodes_by_slot(draft: &Draft<'_>, service: &Service) -> BTreeMap<Slot, NodeId> {
    let mut specs = service
        .history
        .iter()
        .map(|it| &it.spec.task)
        .chain([&service.spec.task]);
    if specs.all(|it| service.anonymous_volumes(it).is_empty()) {
        return BTreeMap::new();
    }

    let has_volumes = |task: &&Task| {
        task.ran.is_some()
            && task.desired != DesiredState::Remove
            && has_some_without_primary(draft.state, service, task)
    };
    let mut tasks: Vec<&Task> = draft.tasks_of(service.id).filter(has_volumes).collect();

    // A later entry of a slot replaces an earlier one.
    tasks.sort_by_key(|it| it.ran);
    tasks
        .iter()
        .filter_map(|it| Some((it.slot, it.placement.node()?)))
        .collect()
}

fn has_some_without_primary(state: &State, service: &Service, task: &Task) -> bool {
    let spec = service.task_spec(task.template);

    let mut targets = service.anonymous_volumes(spec);
    for volume in primaries::volumes(state, service, spec, task.slot) {
        if volume.tie.sets_primary() {
            targets.remove(volume.source.target);
        }
    }
    !targets.is_empty()
}
