//! Anonymous volumes, such as the `VOLUME /data` of an image that the service does not mount.
//!
//! Those of the first replica are [named volumes](common::volume::anonymous), and get a home like
//! any other. For that, the state must have the volumes of the image, which only nodes can report.
//!
//! Those of several replicas have no home. As under `docker compose up`, the next container of a
//! slot gets those of the previous one: it prefers their node, but a failover leaves them behind.

use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::change::Change;
use crate::state::homes;
use common::service::{Mode, Service, ServicePhase};
use common::task::{DesiredState, Slot, Task};
use common::volume::{VolumeName, anonymous};
use common::{NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Limits what a hostile node can add to the state of a service.
const PATHS_MAX: usize = 32;
const PATH_BYTES_MAX: usize = 200;

/// Records the volumes that the service's image declares, if the state lacks some.
///
/// Only the node of a task counts, because another one may have another image under the same tag.
pub(super) fn record_those_of_image(draft: &mut Draft<'_>, service: &Service) {
    if service.spec.mode.is_job() || service.phase != ServicePhase::Active {
        return;
    }

    let container = &service.spec.task.container;
    let with_image = |task: &Arc<Task>| {
        let image = draft
            .reported
            .image_on(task.placement.node()?, &container.image)?;
        Some((task.id, image))
    };
    let mut current = draft
        .state
        .tasks_of(service.id)
        .filter(|it| it.is_live() && it.template == service.template);
    let Some((task, image)) = current.find_map(with_image) else {
        return;
    };

    let declared = container.anonymous_volumes(&image.volumes);
    let room = PATHS_MAX.saturating_sub(service.image_volumes.len());
    let paths: BTreeSet<String> = declared
        .difference(&service.anonymous_volumes(&service.spec.task))
        .filter(|it| it.starts_with('/') && it.len() <= PATH_BYTES_MAX)
        .take(room)
        .map(|it| (*it).to_owned())
        .collect();

    if !paths.is_empty() {
        draft.push(Change::AddImageVolumes { task, paths });
    }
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
            name.starts_with(&prefix) && draft.state.home(&VolumeName::new(name)).is_none()
        })
    };
    draft.nodes().map(|it| it.id).find(has_some)
}

/// Returns the live tasks that have named volumes of their image, each with its node. They may have
/// started before the state had these volumes.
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

/// Returns the node of the last task, for each slot whose anonymous volumes have no home.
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
            && has_some_without_home(draft.state, service, task)
    };
    let mut tasks: Vec<&Task> = draft.tasks_of(service.id).filter(has_volumes).collect();

    // A later entry of a slot replaces an earlier one.
    tasks.sort_by_key(|it| it.ran);
    tasks
        .iter()
        .filter_map(|it| Some((it.slot, it.placement.node()?)))
        .collect()
}

fn has_some_without_home(state: &State, service: &Service, task: &Task) -> bool {
    let spec = service.task_spec(task.template);

    let mut targets = service.anonymous_volumes(spec);
    for volume in homes::volumes(state, service, spec, task.slot) {
        if volume.tie.sets_home() {
            targets.remove(volume.source.target);
        }
    }
    !targets.is_empty()
}
