//! Decides the next step of a takeover from Docker Compose.
//!
//! The decision depends only on the stored step and on the status of the stack. A node can carry
//! out each request several times, so a new leader simply asks again.

use crate::requests::stacks::{self, takeover};
use crate::state::State;
use crate::state::change::Change;
use crate::state::compose_takeovers::{ComposeTakeover, TakeoverStep};
use crate::status::{self, ClusterView};
use common::Name;
use common::service::TaskSpec;
use common::status::Progress;
use std::sync::Arc;

/// What the leader does next in a takeover from Docker Compose.
#[derive(Debug, PartialEq, Eq)]
pub enum NextStep {
    Commit(Vec<Change>),
    /// The leader asks the node of the project, and gives its answer to [`answered`].
    Ask(NodeRequest),
}

/// What the node of a Compose project must do for its takeover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeRequest {
    GetImages(Vec<Arc<TaskSpec>>),
    StopContainers,
    RestoreContainers,
}

/// Returns `None` if the takeover has to wait.
pub fn next_step(
    view: ClusterView<'_>,
    stack: &Name,
    takeover: &ComposeTakeover,
) -> Option<NextStep> {
    let state = view.state;
    let end = || NextStep::Commit(vec![takeover.continue_with(stack, None)]);
    let give_back = |reason| NextStep::Commit(takeover::give_back(state, stack, takeover, reason));

    if state.node(takeover.project.node).is_none() {
        return Some(end());
    }

    let request = match &takeover.step {
        TakeoverStep::Preparing if stacks::services(state, stack).is_empty() => {
            return Some(give_back("a user removed the stack".to_owned()));
        }
        TakeoverStep::Preparing => NodeRequest::GetImages(tasks_for_node(state, stack, takeover)),
        TakeoverStep::Stopping => NodeRequest::StopContainers,

        // The old containers would continue with an old copy.
        TakeoverStep::Starting | TakeoverStep::GivingBack { .. }
            if has_data_moved(state, takeover) =>
        {
            return Some(end());
        }
        TakeoverStep::Starting => {
            return match status::compose_takeovers::start(view, stack, takeover) {
                Progress::Progressing { .. } => None,
                Progress::Converged => Some(end()),
                Progress::Failed { reason, .. } => Some(give_back(reason)),
            };
        }

        // A service is stored until its last task is gone.
        TakeoverStep::GivingBack { .. } if has_stored_services(state, stack) => {
            // A rollout may have created some while the others were removed.
            let changes = takeover::remove_services(state, stack);
            return (!changes.is_empty()).then_some(NextStep::Commit(changes));
        }
        TakeoverStep::GivingBack { .. } => NodeRequest::RestoreContainers,
        TakeoverStep::GivenBack { .. } => return None,
    };

    state
        .is_up(takeover.project.node)
        .then_some(NextStep::Ask(request))
}

/// Returns the changes for the node's answer. `asked` is the takeover at the time of the request,
/// so they are refused if it has gone on since.
pub fn answered(
    state: &State,
    stack: &Name,
    asked: &ComposeTakeover,
    answer: Result<(), String>,
) -> Vec<Change> {
    let next = match (asked.step.clone(), answer) {
        (TakeoverStep::Preparing, Ok(())) => TakeoverStep::Stopping,
        (TakeoverStep::Stopping, Ok(())) => TakeoverStep::Starting,
        (TakeoverStep::Preparing | TakeoverStep::Stopping, Err(reason)) => {
            return takeover::give_back(state, stack, asked, reason);
        }
        (TakeoverStep::GivingBack { reason, .. }, Ok(())) => TakeoverStep::GivenBack { reason },
        (
            TakeoverStep::GivingBack {
                reason,
                obstacle: None,
            },
            Err(error),
        ) => TakeoverStep::GivingBack {
            reason,
            obstacle: Some(error),
        },
        // Further attempts write nothing.
        (TakeoverStep::GivingBack { .. }, Err(_)) => return Vec::new(),
        (TakeoverStep::Starting | TakeoverStep::GivenBack { .. }, _) => {
            unreachable!("these steps ask no node")
        }
    };
    vec![asked.continue_with(stack, Some(next))]
}

/// Returns the specs of the stack's tasks that may run on the node of the project.
fn tasks_for_node(state: &State, stack: &Name, takeover: &ComposeTakeover) -> Vec<Arc<TaskSpec>> {
    let node = state.node(takeover.project.node);
    let existing = stacks::services(state, stack)
        .into_iter()
        .map(|it| &it.spec);

    existing
        .filter(|spec| node.is_some_and(|it| spec.task.allows(it)))
        .map(|spec| Arc::clone(&spec.task))
        .collect()
}

fn has_stored_services(state: &State, stack: &Name) -> bool {
    state
        .services()
        .any(|it| it.spec.stack.as_ref() == Some(stack))
}

fn has_data_moved(state: &State, takeover: &ComposeTakeover) -> bool {
    let project = &takeover.project;
    let mut primaries = project.volumes.iter().filter_map(|it| state.primary(it));
    primaries.any(|it| it != project.node)
}
