//! Nodes with different versions of skep. The tests imagine a next version with a higher level.

use crate::image_requests::{commit, node};
use common::NodeId;
use common::cluster::FEATURE_LEVEL;
use common::node::{DownReason, Node, NodeState, Role};
use manager_core::requests::recovery::recover;
use manager_core::state::State;
use manager_core::state::change::Change;

const NEXT_LEVEL: u32 = FEATURE_LEVEL + 1;

fn member(id: u64, role: Role, level: u32) -> Node {
    let mut node = node(NodeId(id), &format!("n{id}"), "linux/amd64");
    node.spec.role = role;
    node.description.feature_level = level;
    node
}

fn cluster(nodes: Vec<Node>) -> State {
    let mut state = State::default();
    let changes = nodes.into_iter().map(|it| Change::AddNode(Box::new(it)));
    commit(&mut state, changes.collect());
    state
}

#[test]
fn a_change_of_a_higher_level_names_the_managers_that_need_an_upgrade() {
    let mut down = member(3, Role::Manager, FEATURE_LEVEL);
    down.status.state = NodeState::Down(DownReason::ShutDown);
    let state = cluster(vec![
        member(1, Role::Manager, NEXT_LEVEL),
        member(2, Role::Manager, FEATURE_LEVEL),
        down,
        member(4, Role::Worker, FEATURE_LEVEL),
        // It has never connected, so it does not vote yet.
        member(5, Role::Manager, 0),
    ]);
    let change = Change::SetUnlockKey { key: None };

    assert_eq!(state.check_supported(std::slice::from_ref(&change)), Ok(()));
    let too_old = state.nodes_below_level(NEXT_LEVEL, &change);
    assert_eq!(too_old.as_deref(), Some("n2, n3"));
}

#[test]
fn a_state_is_not_recovered_if_all_its_managers_were_newer() {
    let recover_with = |second_level| {
        let state = cluster(vec![
            member(1, Role::Manager, NEXT_LEVEL),
            member(2, Role::Manager, second_level),
        ]);
        recover(&state, member(1, Role::Manager, FEATURE_LEVEL))
    };

    recover_with(FEATURE_LEVEL).expect("the cluster has used no newer feature");
    let refusal = recover_with(NEXT_LEVEL).expect_err("it may contain newer fields");
    assert!(refusal.to_string().contains("upgrade skep first"));
}
