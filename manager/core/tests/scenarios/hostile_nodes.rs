//! What a node reports must not harm other nodes.

use crate::image_requests::{commit, node};
use common::network::PublicKey;
use common::node::{NodeDescription, NodeKind};
use common::{IdGen, NodeId, Stamp};
use manager_core::leader::{Hello, Input, Leader, Output, SessionId};
use manager_core::state::State;
use manager_core::state::change::Change;
use std::sync::Arc;

/// The key that is stored for a node that reports this one.
fn stored_key(reported: PublicKey) -> Option<PublicKey> {
    let mut state = State::default();
    let mut owner = node(NodeId(1), "a", "linux/amd64");
    owner.description.public_key = Some(PublicKey([1; 32]));
    let other = node(NodeId(2), "b", "linux/amd64");
    let hello = Hello {
        digests: Default::default(),
        milestone: None,
        description: NodeDescription {
            public_key: Some(reported),
            ..Default::default()
        },
        images: None,
        volumes: None,
        kind: NodeKind::Full,
        address: other.address,
    };
    commit(
        &mut state,
        [owner, other]
            .map(|it| Change::AddNode(Box::new(it)))
            .into(),
    );
    let now = Stamp::default();
    let mut leader = Leader::new(
        NodeId(1),
        Arc::new(state.clone()),
        IdGen::from_seed(1),
        None,
        now,
    );
    let session = SessionId(1);
    let hello = Box::new(hello);
    leader.handle(
        Input::SessionOpened {
            session,
            node: NodeId(2),
            hello,
        },
        now,
    );
    for output in leader.plan_and_send(now).0 {
        if let Output::Propose(batch) = output {
            commit(&mut state, batch.changes);
        }
    }
    state.node(NodeId(2))?.description.public_key
}

#[test]
fn a_node_cannot_use_the_wireguard_key_of_another_node() {
    assert_eq!(stored_key(PublicKey([2; 32])), Some(PublicKey([2; 32])));
    assert_eq!(stored_key(PublicKey([1; 32])), None);
}
