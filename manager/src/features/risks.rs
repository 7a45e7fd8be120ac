//! Refuses requests that put data at risk, until the user has confirmed them.

use super::error::{OperationError, OperationResult};
use common::service::ServiceSpec;
use manager_core::requests::risks::{self, Risk};
use manager_core::state::State;
use manager_core::state::change::Change;

/// Whether the user has accepted the risks of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Given,
    Missing,
    /// The request comes through Docker's API, which cannot ask.
    Impossible,
}

/// `resolved` are the specs of a deployment, whose tags have just got their digests.
pub(super) fn describe(state: &State, changes: &[Change], resolved: &[ServiceSpec]) -> Vec<String> {
    let mut risks = risks::of_changes(state, changes);
    risks.extend(risks::of_pruning(state, changes));
    risks.extend(risks::of_resolved_images(state, resolved));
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

    ask(&risks::of_changes(state, changes), confirmation)
}

/// Fails if there are risks that the user has not accepted.
pub(super) fn ask(risks: &[Risk], confirmation: Confirmation) -> OperationResult {
    if risks.is_empty() || confirmation == Confirmation::Given {
        return Ok(());
    }

    let risks = risks.iter().map(ToString::to_string).collect();
    Err(OperationError::NeedsConfirmation { risks })
}
