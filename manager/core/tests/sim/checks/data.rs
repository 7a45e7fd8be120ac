//! Where the records of volumes allow tasks. `databases` checks the data itself.

use common::NodeId;
use common::service::Service;
use common::task::{Slot, Task};
use manager_core::state::State;
use manager_core::state::homes::{self, TaskVolume, Tie};

/// None: the volume does not exist yet, or the task may run without its data.
pub(crate) fn home(state: &State, task: &Task) -> Option<NodeId> {
    home_with(state, &homes::volumes_of_task(state, task), Tie::Home)
}

/// Whether any of the task's data ties it to the node. A user may have given up the rest.
pub(crate) fn has_home_on(state: &State, task: &Task, node: NodeId) -> bool {
    homes::volumes_of_task(state, task)
        .iter()
        .any(|it| it.tie == Tie::Home && state.home(&it.name) == Some(node))
}

pub(crate) fn home_of_slot(state: &State, service: &Service, slot: Slot) -> Option<NodeId> {
    home_with(
        state,
        &homes::volumes(state, service, &service.spec.task, slot),
        Tie::Home,
    )
}

/// The node of the first replica's data, where this slot must not run.
pub(crate) fn avoided_home(state: &State, service: &Service, slot: Slot) -> Option<NodeId> {
    home_with(
        state,
        &homes::volumes(state, service, &service.spec.task, slot),
        Tie::AvoidHome,
    )
}

fn home_with(state: &State, volumes: &[TaskVolume<'_>], tie: Tie) -> Option<NodeId> {
    volumes
        .iter()
        .filter(|it| it.tie == tie)
        .find_map(|it| state.home(&it.name))
}
