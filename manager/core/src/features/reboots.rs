//! Takes nodes through a reboot, one at a time. The next one follows only when all nodes are ready,
//! all services run, and all standbys are in sync.

use crate::requests::RequestError;
use crate::state::lookup;
use crate::state::reboots::RebootChange;
use crate::status::reboots::{Obstacle, obstacle};
use crate::status::{ClusterView, Quorum};
use common::NodeId;
use common::node::Role;
use std::time::Duration;

/// A board that checks its card at boot needs minutes.
const RECOVERY_LIMIT: Duration = Duration::from_secs(600);

/// No names mean all nodes. The node on which the user has typed the command comes last.
pub fn start(
    view: ClusterView<'_>,
    quorum: Quorum,
    names: &[String],
    of_user: Option<NodeId>,
) -> Result<RebootChange, RequestError> {
    let state = view.state;
    let refuse = |text| Err(RequestError::Conflict(text));

    let mut nodes = Vec::new();
    for name in names {
        nodes.push(lookup::node(state, name)?);
    }
    if names.is_empty() {
        nodes.extend(state.nodes());
    }

    // A reboot that goes wrong does least harm to a worker.
    nodes.sort_by_key(|it| {
        (
            Some(it.id) == of_user,
            it.spec.role == Role::Manager,
            &it.name,
        )
    });
    nodes.dedup_by_key(|it| it.id);

    if state.reboots().is_under_way() {
        return refuse(
            "reboots are under way: wait, or run `skep node reboot --cancel`".to_owned(),
        );
    }
    if state.unlock_key().is_some() && nodes.iter().any(|it| it.spec.role == Role::Manager) {
        return refuse(
            "autolock is on: reboot each manager by hand, and run `skep unlock` there".to_owned(),
        );
    }
    if let Some(Obstacle::Problem(problem)) = obstacle(view, quorum) {
        return refuse(format!(
            "no node is rebooted while {problem} (see `skep status`)"
        ));
    }
    Ok(RebootChange::Start(nodes.iter().map(|it| it.id).collect()))
}

/// Returns `None` while there is nothing to do.
pub fn next_step(view: ClusterView<'_>, quorum: Quorum) -> Option<RebootChange> {
    let reboots = view.state.reboots();
    if !reboots.is_under_way() {
        return None;
    }
    let is_overdue = view.now.at.since(reboots.since) > RECOVERY_LIMIT;

    match (obstacle(view, quorum), reboots.waiting.front()) {
        (Some(Obstacle::Problem(problem)), _) if is_overdue => Some(RebootChange::End {
            failure: Some(problem),
        }),
        (Some(_), _) => None,
        (None, Some(node)) => Some(RebootChange::Next(*node)),
        (None, None) => Some(RebootChange::End { failure: None }),
    }
}
