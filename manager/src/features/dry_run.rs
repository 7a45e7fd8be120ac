//! Dry run: determines the service revisions that changes result in. A client that waits for its
//! deployment needs them to ignore later changes by other users.

use common::ServiceId;
use common::service::Service;
use manager_core::state::State;
use manager_core::state::change::Change;

/// The version of a service that a client waits for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Revision {
    pub(crate) service: ServiceId,
    pub(crate) number: u32,
    /// Whether an update to this version is in progress.
    pub(crate) is_under_way: bool,
}

impl Revision {
    pub(super) fn of(service: &Service) -> Revision {
        let update = service.update.as_ref();
        Revision {
            service: service.id,
            number: service.number,
            is_under_way: update.is_some_and(|it| it.state.is_under_way()),
        }
    }
}

/// Returns the state after the changes. It equals the result of their commit, because each change
/// is refused if its base version has changed.
pub(super) fn apply_changes(state: &State, changes: &[Change]) -> State {
    state
        .dry_run(changes.to_vec())
        .unwrap_or_else(|_| state.clone())
}

/// Returns the revision of a service after the changes.
pub(super) fn reached(state: &State, changes: &[Change], service: ServiceId) -> Option<Revision> {
    let after = apply_changes(state, changes);
    after.service(service).map(|it| Revision::of(it))
}
