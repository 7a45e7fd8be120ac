//! The request of `skep rebalance`. The planner chooses the tasks that move.

use super::Answer;
use crate::state::change::Change;
use crate::state::rebalancing::RebalancingChange;
use crate::state::{State, lookup};

pub fn request(state: &State, given: &str) -> Answer<Change> {
    let service = lookup::service(state, given)?;
    super::services::check_not_stopped(service)?;

    Ok(Change::Rebalancing {
        service: service.id,
        change: RebalancingChange::Request,
    })
}
