//! Where the records of volumes allow tasks. `databases` checks the data itself.

use common::NodeId;
use common::service::Service;
use common::task::{Slot, Task};
use manager_core::state::State;
use manager_core::state::primaries::{self, TaskVolume, Tie};

/// None: the volume does not exist yet, or the task may run without its data.
pub(crate) fn primary(state: &State, task: &Task) -> Option<NodeId> {
    first_primary(state, &primaries::volumes_of_task(state, task))
}

/// Whether any of the task's data ties it to the node. A user may have given up the rest.
pub(crate) fn has_primary_on(state: &State, task: &Task, node: NodeId) -> bool {
    primaries::volumes_of_task(state, task)
        .iter()
        .any(|it| it.tie == Tie::Primary && state.primary(&it.name) == Some(node))
}

pub(crate) fn primary_of_slot(state: &State, service: &Service, slot: Slot) -> Option<NodeId> {
    first_primary(
        state,
        &primaries::volumes(state, service, &service.spec.task, slot),
    )
}

fn first_primary(state: &State, volumes: &[TaskVolume<'_>]) -> Option<NodeId> {
    volumes
        .iter()
        .filter(|it| it.tie == Tie::Primary)
        .find_map(|it| state.primary(&it.name))
}
