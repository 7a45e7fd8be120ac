//! Checks that the alerts match the state.

use super::{Rule, Violation};
use common::status::problem::ProblemKind;
use manager_core::state::State;

/// Exactly the nodes that are down have an alert.
pub(crate) fn at_end(state: &State) -> Vec<Violation> {
    let alerts = state.alerts();
    let nodes = state.nodes().filter(|_| !alerts.receivers.is_empty());

    let wrong = nodes.filter(|node| {
        let is_firing = alerts
            .firing
            .contains_key(&(ProblemKind::NodeDown, node.name.to_string()));
        is_firing != node.status.state.is_down()
    });
    let details = wrong.map(|it| format!("{} is {:?}", it.name, it.status.state));
    details
        .map(|detail| Violation {
            rule: Rule::AlertsMatch,
            detail,
        })
        .collect()
}

/// The receiver has got each notification in its order. A new leader may send one again.
pub(crate) fn deliveries(state: &State, received: &[u64]) -> Option<Violation> {
    let alerts = state.alerts();
    let mut pending = alerts.receivers.keys().flat_map(|it| alerts.pending(it));

    let detail = if let Some(notification) = pending.next() {
        format!("notification {} was never delivered", notification.number)
    } else if !received.is_sorted() {
        format!("notifications have overtaken each other: {received:?}")
    } else {
        return None;
    };
    Some(Violation {
        rule: Rule::AlertsMatch,
        detail,
    })
}
