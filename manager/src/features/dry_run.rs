//! Dry run: determines the service revisions that changes result in. A client that waits for its
//! deployment needs them to ignore later changes by other users.

use common::ServiceId;
use common::stack::ServiceRevision;
use manager_core::state::State;
use manager_core::state::change::Change;

/// Returns the state after the changes. It equals the result of their commit, because each change
/// is refused if its base version has changed.
pub(super) fn apply_changes(state: &State, changes: &[Change]) -> State {
    state
        .dry_run(changes.to_vec())
        .unwrap_or_else(|_| state.clone())
}

/// Returns the revision of a service after the changes.
pub(super) fn reached(
    state: &State,
    changes: &[Change],
    service: ServiceId,
) -> Option<ServiceRevision> {
    let after = apply_changes(state, changes);
    after.service(service).map(|it| ServiceRevision::of(it))
}
