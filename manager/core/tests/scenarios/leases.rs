//! Leases for at-most-one tasks: when the leader grants them, and until when they are valid.

use common::node::{DownReason, Node, NodeDescription, NodeKind, NodeSpec, NodeState, Role};
use common::task::lease::LEASE;
use common::{IdGen, NodeId, Stamp, Timestamp, Version, WallTime};
use manager_core::leader::{
    AgentCommand, Disconnect, Heartbeat, Hello, Input, Leader, Output, SessionId,
};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::outcome::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

const NODE: NodeId = NodeId(1);
const SESSION: SessionId = SessionId(1);
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

fn at(millis: u64) -> Stamp {
    Stamp {
        at: Timestamp(millis),
        ..Stamp::default()
    }
}

fn state() -> State {
    let mut state = State::default();
    let name = "a".parse().expect("a name");
    let spec = NodeSpec::of_role(Role::Worker);
    let mut node = Node::joining(NODE, name, spec, ADDRESS, NodeKind::AgentOnly);
    node.status.state = NodeState::Ready;
    let changes = vec![Change::AddNode(Box::new(node))];
    state.apply(
        Version(1),
        &Batch::new(at(1_000), Atomicity::BestEffort, changes),
    );
    state
}

/// A leader with one connected worker.
fn leader() -> Leader {
    let ids = IdGen::from_seed(1);
    let mut leader = Leader::new(NodeId(2), Arc::new(state()), ids, None, at(1_000));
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
    leader.handle(opened, at(1_000));
    leader.plan_and_send(at(1_000));
    leader
}

/// Whether the reply to a heartbeat grants a lease. The leader last had a quorum at `quorum_at`.
fn granted(leader: &mut Leader, now: u64, quorum_at: u64) -> bool {
    let number = now;
    let quorum_at = Timestamp(quorum_at);
    let heartbeat = Heartbeat {
        number,
        wall: WallTime(0),
        engine_failure: String::new(),
        overload: None,
        is_booting: false,
        silent_peers: BTreeSet::new(),
        quorum_at,
    };
    let replies = leader.handle(
        Input::Heartbeat {
            session: SESSION,
            heartbeat,
        },
        at(now),
    );
    let lease = replies.iter().find_map(|it| match it {
        Output::Send {
            message: AgentCommand::HeartbeatAck { lease, .. },
            ..
        } => Some(*lease),
        _ => None,
    });
    // No reply: the session is closed after an announced disconnect.
    lease.unwrap_or(false)
}

#[test]
fn a_lease_needs_a_recent_quorum() {
    let mut leader = leader();
    assert!(granted(&mut leader, 2_000, 2_000));
    assert!(granted(&mut leader, 3_000, 2_000));
    assert!(!granted(&mut leader, 3_001, 2_000));
    assert_eq!(
        leader.reported().leases_expire_at(NODE, LEASE),
        Timestamp(3_000 + 12_000)
    );
    // Previous leaders may have granted a lease to any node until this leader took over.
    assert_eq!(
        leader.reported().leases_expire_at(NodeId(9), LEASE),
        Timestamp(1_000 + 12_000)
    );
}

#[test]
fn a_node_that_goes_down_gets_no_lease() {
    let mut leader = leader();
    assert!(granted(&mut leader, 2_000, 2_000));
    let disconnect = Disconnect::Down(DownReason::ShutDown);
    leader.handle(
        Input::Disconnect {
            session: SESSION,
            disconnect,
        },
        at(2_100),
    );
    assert!(!granted(&mut leader, 2_200, 2_200), "before the proposal");
    let (out, _) = leader.plan_and_send(at(2_300));
    let batch = out.into_iter().find_map(|it| match it {
        Output::Propose(batch) => Some(batch),
        _ => None,
    });
    assert!(!granted(&mut leader, 2_400, 2_400), "during the proposal");
    leader.handle(
        Input::Committed {
            version: Version(2),
            is_whole: true,
        },
        at(2_500),
    );
    assert!(
        !granted(&mut leader, 2_500, 2_500),
        "before the leader has the new state"
    );
    let mut state = state();
    state.apply(Version(2), &batch.expect("a proposal"));
    let state = Arc::new(state);
    let events = vec![Event::NodeChanged(NODE)];
    leader.handle(Input::StateChanged { state, events }, at(2_600));
    assert!(
        !granted(&mut leader, 2_700, 2_700),
        "while the node is down"
    );
    assert_eq!(
        leader.reported().leases_expire_at(NODE, LEASE),
        Timestamp(2_000 + 12_000)
    );
}
