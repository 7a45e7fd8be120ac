//! Whether a rotation of the cluster's certificate authority (CA) can go on.

use super::causes;
use crate::state::State;
use common::node::Node;
use common::status::problem::{Problem, ProblemKind, Subject};

/// Returns a problem for each node that is down, and for which the rotation waits.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    // After a theft, the rotation is a problem of its own, with another fix.
    if state.is_replacing_keys() {
        return Vec::new();
    }

    let awaited = state.nodes_to_renew();
    awaited.filter_map(|it| of_node(state, it)).collect()
}

fn of_node(state: &State, node: &Node) -> Option<Problem> {
    let node_down = causes::node_down(state, node.id)?;

    let name = &node.name;
    let summary = format!("the rotation of the CA waits until you start or remove node {name}");
    let command = format!("skep node inspect --pretty {name}");

    let subject = Subject::Node(name.clone());
    Some(Problem {
        caused_by: Some(node_down),
        ..Problem::new(ProblemKind::Stalled, subject, summary, command)
    })
}
