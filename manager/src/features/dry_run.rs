//! Dry run: determines the service revisions that changes result in. A client that waits for its
//! deployment needs them to ignore later changes by other users.

use common::ServiceId;
use common::service::Service;
use manager_core::state::State;
use manager_core::state::change::Change;
use proto::v1;

/// The result equals that of the commit: each change is refused if its base version has changed.
pub(crate) fn apply_changes(state: &State, changes: &[Change]) -> State {
    state
        .dry_run(changes.to_vec())
        .unwrap_or_else(|_| state.clone())
}

/// The revision of a service after the changes.
pub(crate) fn reached(
    state: &State,
    changes: &[Change],
    service: ServiceId,
) -> Option<v1::ServiceRevision> {
    apply_changes(state, changes)
        .service(service)
        .map(|it| target_revision(it))
}

pub(crate) fn target_revision(service: &Service) -> v1::ServiceRevision {
    v1::ServiceRevision {
        service: service.id.0,
        number: service.number,
        is_under_way: service
            .update
            .as_ref()
            .is_some_and(|it| it.state.is_under_way()),
    }
}
