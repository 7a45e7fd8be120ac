//! Local inputs: the files of a node that a single replica only reads, such as films.
//!
//! They have no home, and skep does not copy them. On a node without them, Docker would create an
//! empty folder, and the task would look healthy. So once a task has run with them, the next one
//! goes only to a node that has them too.

use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::homes::{self, FIRST_SLOT, Tie};
use common::container::Access;
use common::service::{Service, TaskSpec};
use common::volume::{PathState, VolumeKind, VolumeName};
use common::{NodeId, ServiceId};

/// The inputs with which a service has run, each with the node that has provided it last.
pub(crate) struct LocalInputs(Vec<(VolumeName, NodeId)>);

impl LocalInputs {
    pub(crate) fn of(draft: &Draft<'_>, service: &Service, spec: &TaskSpec) -> LocalInputs {
        let with_last_node = |path: VolumeName| {
            let node = last_node(draft.state, service, &path)?;
            Some((path, node))
        };

        let paths = paths(draft.state, service, spec);
        LocalInputs(paths.into_iter().filter_map(with_last_node).collect())
    }

    /// Returns an input that a task would lack on this node.
    pub(crate) fn missing_on(&self, draft: &Draft<'_>, node: NodeId) -> Option<&VolumeName> {
        for (path, last_node) in &self.0 {
            let is_missing = match draft.volume_state(node, path) {
                Some(PathState::Content) => false,
                Some(PathState::Missing) => true,
                // The user may have emptied the folder, or its disk is only spinning up.
                Some(PathState::Empty) | None => node != *last_node,
            };
            if is_missing {
                return Some(path);
            }
        }
        None
    }

    /// Returns an input that keeps the task on a node that is down, because no node that is up has
    /// all of them.
    pub(crate) fn missing_on_all_nodes(&self, draft: &Draft<'_>) -> Option<&VolumeName> {
        let mut missing = None;
        for node in draft.nodes().filter(|it| !it.status.state.is_down()) {
            missing = Some(self.missing_on(draft, node.id)?);
        }
        missing
    }
}

/// Keeps the nodes reporting on all inputs, so that a move or a failover need not ask first.
/// Returns the services that have inputs.
pub(super) fn inspect(draft: &mut Draft<'_>) -> Vec<ServiceId> {
    let state = draft.state;
    let mut readers = Vec::new();

    for service in state.active_services() {
        for path in paths(state, service, &service.spec.task) {
            draft.inspect(&path);
            record(draft, service, path);
            readers.push(service.id);
        }
    }
    readers
}

/// Records that the node of the service's task has files at the path, if that is new.
fn record(draft: &mut Draft<'_>, service: &Service, path: VolumeName) {
    let live = draft.tasks_of(service.id).filter(|it| it.is_live());
    let with_files = live
        .filter_map(|it| it.placement.node())
        .find(|it| draft.volume_state(*it, &path) == Some(PathState::Content));

    if let Some(node) = with_files
        && with_files != last_node(draft.state, service, &path)
    {
        let service = service.spec.name.clone();
        draft.push(Change::Volume(VolumeChange::InputFound {
            service,
            path,
            node,
        }));
    }
}

fn last_node(state: &State, service: &Service, path: &VolumeName) -> Option<NodeId> {
    let inputs = state.tables().local_inputs.get(&service.spec.name)?;
    inputs.get(path).copied()
}

fn paths(state: &State, service: &Service, spec: &TaskSpec) -> Vec<VolumeName> {
    // Each plan asks this about each service.
    let mounts = &spec.container.mounts;
    if mounts.iter().all(|it| it.access == Access::ReadWrite) {
        return Vec::new();
    }

    // A folder within the task's own data moves with that data.
    let volumes = homes::volumes(state, service, spec, FIRST_SLOT);
    let is_in_own_data = |path: &VolumeName| {
        let mut with_home = volumes.iter().filter(|it| it.tie == Tie::Home);
        with_home.any(|it| homes::contains_path(&it.name, path))
    };

    volumes
        .iter()
        .filter(|it| it.tie == Tie::PreferContent && it.name.kind() == VolumeKind::Bind)
        .filter(|it| !is_in_own_data(&it.name))
        .map(|it| it.name.clone())
        .collect()
}
