//! Refuses requests that put data at risk, until the user has confirmed them.

use crate::grpc::Reply;
use manager_core::requests::risks;
use manager_core::state::State;
use manager_core::state::change::Change;
use tonic::Status;

pub(crate) fn describe(state: &State, changes: &[Change]) -> Vec<String> {
    risks::of_changes(state, changes)
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// The error has one line for each risk. The command line shows them and asks the user.
pub(crate) fn check(state: &State, changes: &[Change], is_confirmed: bool) -> Reply<()> {
    if is_confirmed {
        return Ok(());
    }
    let risks = describe(state, changes);
    if risks.is_empty() {
        return Ok(());
    }
    Err(Status::new(proto::NEEDS_CONFIRMATION, risks.join("\n")))
}
