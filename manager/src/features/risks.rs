//! Refuses requests that put data at risk, until the user has confirmed them.

use super::error::{OperationError, OperationResult};
use manager_core::requests::risks;
use manager_core::state::State;
use manager_core::state::change::Change;

/// Whether the user has accepted the risks of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Given,
    Missing,
}

pub(super) fn describe(state: &State, changes: &[Change]) -> Vec<String> {
    let risks = risks::of_changes(state, changes);
    risks.iter().map(ToString::to_string).collect()
}

pub(super) fn check(
    state: &State,
    changes: &[Change],
    confirmation: Confirmation,
) -> OperationResult {
    if confirmation == Confirmation::Given {
        return Ok(());
    }

    let risks = describe(state, changes);
    if risks.is_empty() {
        return Ok(());
    }
    Err(OperationError::NeedsConfirmation { risks })
}
