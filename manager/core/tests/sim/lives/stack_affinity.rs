//! After all accidents, the application needs one board to be up, as under Docker alone.

use super::Life;
use crate::checks::Rule;
use common::NodeId;
use common::node::Availability;
use common::task::TaskState;
use manager_core::state::{State, primaries};
use std::collections::BTreeSet;

/// A node that has failed often gets no tasks for five minutes.
const RETURN_SECONDS_MAX: u64 = 400;

impl Life {
    pub(super) fn check_stack_is_on_one_node(&mut self) {
        for _ in 0..RETURN_SECONDS_MAX {
            if !self.is_web_server_away() {
                return;
            }
            self.run_for(1);
        }

        let detail = "the web server stays away from its database".to_owned();
        self.world.report_violation(Rule::StackOnOneNode, detail);
    }

    fn is_web_server_away(&self) -> bool {
        let state = self.world.log.state();
        let database = format!("shop_{}", self.file.database);
        let (Some(node), Some(_)) = (node_of(state, "shop_web"), node_of(state, &database)) else {
            return false;
        };

        // A renamed database may still exist under its old name, whose data counts too.
        let volumes = state
            .active_services()
            .flat_map(|it| primaries::volumes_of_service(state, it));
        let mut nodes = BTreeSet::from_iter(volumes.filter_map(|it| state.primary(&it.name)));

        // No task can follow data to a node that was removed.
        nodes.retain(|it| state.node(*it).is_some());
        !nodes.is_empty() && !nodes.contains(&node)
    }
}

/// Returns where the service runs. `None` also means that it waits for its owner, who has an update
/// to finish or a node to activate.
fn node_of(state: &State, name: &str) -> Option<NodeId> {
    let service = state.service_named(name)?;
    if service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_paused())
    {
        return None;
    }

    let task = state
        .tasks_of(service.id)
        .find(|it| it.is_live() && it.status.state == TaskState::Running)?;
    let node = state.node(task.placement.node()?)?;
    (state.is_up(node.id) && node.spec.availability == Availability::Active).then_some(node.id)
}
