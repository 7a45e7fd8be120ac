//! Announced disconnects: the session stays open until the node's state is committed.

use common::node::{DownReason, Node, NodeDescription, NodeKind, NodeSpec, NodeState, Role};
use common::{IdGen, NodeId, Stamp, Timestamp, Version};
use manager_core::leader::{Disconnect, Hello, Input, Leader, Output, SessionId};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

const NODE: NodeId = NodeId(1);
const SESSION: SessionId = SessionId(1);
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

fn now() -> Stamp {
    Stamp {
        at: Timestamp(1_000),
        ..Stamp::default()
    }
}

/// A leader with one connected worker.
fn leader() -> Leader {
    let mut state = State::default();
    let name = "a".parse().expect("a name");
    let spec = NodeSpec::of_role(Role::Worker);
    let mut node = Node::joining(NODE, name, spec, ADDRESS, NodeKind::AgentOnly);
    node.status.state = NodeState::Ready;
    let changes = vec![Change::AddNode(Box::new(node))];
    state.apply(
        Version(1),
        &Batch::new(now(), Atomicity::BestEffort, changes),
    );
    let mut leader = Leader::new(NodeId(2), Arc::new(state), IdGen::from_seed(1), None, now());
    let hello = Hello {
        digests: Default::default(),
        milestone: None,
        description: NodeDescription::default(),
        images: Some(Vec::new()),
        volumes: Some(BTreeMap::new()),
        kind: NodeKind::AgentOnly,
        address: ADDRESS,
    };
    let opened = Input::SessionOpened {
        session: SESSION,
        node: NODE,
        hello: Box::new(hello),
    };
    assert!(!closes(&leader.handle(opened, now())));
    assert!(!closes(&leader.plan_and_send(now()).0));
    leader
}

fn closes(outputs: &[Output]) -> bool {
    outputs.contains(&Output::Close { session: SESSION })
}

fn proposes(outputs: &[Output]) -> bool {
    outputs.iter().any(|it| matches!(it, Output::Propose(_)))
}

fn disconnect(leader: &mut Leader, disconnect: Disconnect) -> Vec<Output> {
    let mut out = leader.handle(
        Input::Disconnect {
            session: SESSION,
            disconnect,
        },
        now(),
    );
    out.extend(leader.handle(Input::SessionClosed { session: SESSION }, now()));
    out.extend(leader.plan_and_send(now()).0);
    out
}

#[test]
fn a_shutdown_closes_the_session_when_it_is_committed() {
    let mut leader = leader();
    let out = disconnect(&mut leader, Disconnect::Down(DownReason::ShutDown));
    assert!(proposes(&out) && !closes(&out), "{out:?}");
    let out = leader.handle(Input::ProposalFailed, now());
    assert!(!closes(&out), "{out:?}");
    let later = Stamp {
        at: Timestamp(2_000),
        ..now()
    };
    let (out, _) = leader.plan_and_send(later);
    assert!(proposes(&out) && !closes(&out), "{out:?}");
    let out = leader.handle(
        Input::Committed {
            version: Version(2),
            is_whole: true,
        },
        later,
    );
    assert!(closes(&out), "{out:?}");
}

#[test]
fn a_restart_closes_the_session_immediately() {
    let mut leader = leader();
    let out = disconnect(&mut leader, Disconnect::Restart);
    assert!(!proposes(&out) && closes(&out), "{out:?}");
}

#[test]
fn a_broken_connection_closes_the_session_immediately() {
    let mut leader = leader();
    assert!(closes(
        &leader.handle(Input::SessionClosed { session: SESSION }, now())
    ));
    assert_eq!(leader.session_of(NODE), None);
}
