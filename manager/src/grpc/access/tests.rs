//! Tests which callers may make which calls.

use super::*;
use crate::grpc::calls::rule;
use common::ClusterId;
use common::node::{Node, NodeKind, NodeSpec};
use manager_core::state::change::Change;

#[test]
fn callers_have_access_by_the_table() {
    let member = |role| {
        Caller::Member(Member {
            node: NodeId(1),
            cluster: ClusterId(1),
            role,
            serial: 0,
        })
    };
    let worker = member(Role::Worker);
    let manager = member(Role::Manager);
    let cluster = ClusterId(1);
    let expired = Caller::Expired(Member {
        node: NodeId(1),
        cluster,
        role: Role::Manager,
        serial: 0,
    });
    let unknown = check(Access::Users, &manager, &State::default(), |_| false);
    assert!(unknown.is_err(), "a manager that has never joined");
    let state = with_node(Role::Manager);
    let callers = [Caller::Local, Caller::Unknown, worker, manager, expired];
    let expected = [
        (
            "/skep.v1.Control/Execute",
            [true, false, false, true, false],
        ),
        (
            "/skep.v1.Control/ListNodes",
            [true, false, false, true, false],
        ),
        (
            "/skep.v1.Control/GetJoinToken",
            [true, false, false, true, false],
        ),
        (
            "/skep.v1.Control/ListConfigs",
            [true, false, false, true, false],
        ),
        (
            "/skep.v1.Control/GetSealingKey",
            [true, false, false, true, false],
        ),
        (
            "/skep.v1.Control/ListNetworks",
            [true, false, false, true, false],
        ),
        ("/skep.v1.Ca/Join", [true, true, true, true, true]),
        ("/skep.v1.Ca/Renew", [false, false, true, true, true]),
        (
            "/skep.v1.Dispatcher/Session",
            [false, false, true, true, false],
        ),
        (
            "/skep.v1.Dispatcher/Attach",
            [false, false, true, true, false],
        ),
        ("/skep.v1.Raft/Append", [false, false, false, true, false]),
        (
            "/skep.v1.Raft/AddLearner",
            [false, false, false, true, false],
        ),
        ("/skep.v1.Local/Init", [true, false, false, false, false]),
    ];
    for (path, allowed) in expected {
        let access = rule(path).expect("the path is in the table").access;
        let found = callers
            .clone()
            .map(|it| check(access, &it, &state, |_| false).is_ok());
        assert_eq!(found, allowed, "{path}");
    }
}

#[test]
fn only_the_table_makes_a_call_harmless() {
    for (call, expected) in [
        ("Control/ListServices", true),
        ("Control/ReadUsage", true),
        ("Control/ServiceLogs", true),
        ("Local/Status", true),
        ("Control/GetBackup", false),
        ("Control/AccessTask", false),
        ("Control/ListKeys", false),
        ("Control/ReadSecret", false),
    ] {
        let only_reads = rule(&format!("/skep.v1.{call}")).is_some_and(Rule::only_reads);
        assert_eq!(only_reads, expected, "{call}");
    }
}

/// A demoted leader must replicate the log until another manager leads.
#[test]
fn a_demoted_manager_that_still_votes_may_call_raft_only() {
    let state = with_node(Role::Worker);
    let member = |role| {
        Caller::Member(Member {
            node: NodeId(1),
            cluster: ClusterId(1),
            role,
            serial: 0,
        })
    };
    let cases = [
        (Access::Managers, Role::Manager, true, true),
        (Access::Managers, Role::Manager, false, false),
        (Access::Managers, Role::Worker, true, false),
        (Access::Users, Role::Manager, true, false),
    ];
    for (access, role, votes, expected) in cases {
        let checked = check(access, &member(role), &state, |_| votes);
        assert_eq!(
            checked.is_ok(),
            expected,
            "{access:?} {role:?}, votes: {votes}"
        );
    }
}

fn with_node(role: Role) -> State {
    let spec = NodeSpec::of_role(role);
    let address = ([127, 0, 0, 1], 7373).into();
    let node = Node::joining(
        NodeId(1),
        "n1".parse().unwrap(),
        spec,
        address,
        NodeKind::Full,
    );
    State::default()
        .dry_run(vec![Change::AddNode(Box::new(node))])
        .unwrap()
}

#[test]
fn a_read_only_login_changes_nothing_and_gets_no_key() {
    let viewer = Visitor {
        user: Some("ann".to_owned()),
        is_read_only: true,
    };

    for (call, is_allowed) in [
        ("ListServices", true),
        ("ListProblems", true),
        ("Execute", false),
        ("GetJoinToken", false),
        ("GetUnlockKey", false),
        ("OpenDashboard", false),
    ] {
        let path = format!("/skep.v1.Control/{call}");
        let rule = rule(&path).expect(call);
        assert_eq!(check_visitor(&viewer, rule).is_ok(), is_allowed, "{call}");
    }
}
