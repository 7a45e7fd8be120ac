//! What a node reports must not harm other nodes.

use crate::image_requests::{commit, node};
use crate::world::one_volume::{self, WITH_STANDBY};
use crate::world::{self, World};
use common::network::PublicKey;
use common::node::{NodeDescription, NodeKind};
use common::volume::VolumeName;
use common::volume::lineage::Lineage;
use common::volume::replication::{ReplicationReport, ReplicationReports};
use common::volume::snapshot::SnapshotContent;
use common::{IdGen, NodeId, SnapshotId, Stamp};
use manager_core::leader::{Hello, Input, Leader, Output, SessionId};
use manager_core::planner::draft::Draft;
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

fn content(volume: &str) -> SnapshotContent {
    SnapshotContent {
        lineages: [(VolumeName::new(volume), Lineage::default())].into(),
        ..SnapshotContent::default()
    }
}

/// Lets the node `c` send the reports, and commits what the leader makes of them.
fn report_from_c(world: &mut World, reports: ReplicationReports) {
    let node = world.state.node_named("c").expect("a node").id;
    let now = world.view().now;
    world
        .reported
        .set_replications(&world.state, node, reports, now);
    world.planner.on_replications_reported();

    let mut ids = IdGen::from_seed(7);
    for _ in 0..500 {
        let draft = Draft::new(&world.state, &world.reported, world.view().now, &mut ids);
        let changes = world.planner.plan(draft).changes;
        if changes.is_empty() {
            return;
        }
        world.commit(changes);
    }
    panic!("planning does not end");
}

#[test]
fn a_node_cannot_fill_the_list_of_snapshots() {
    for (volume, listed) in [("data", 128), ("da\nta", 0), (&"x".repeat(2_000), 0)] {
        let mut world = world::after(&one_volume::scenario("", "node c"));
        let reports = ReplicationReports {
            unlisted: (1..=200)
                .map(|it| (SnapshotId(it), content(volume)))
                .collect(),
            ..ReplicationReports::default()
        };

        report_from_c(&mut world, reports);
        assert_eq!(world.state.snapshots().count(), listed);
    }
}

#[test]
fn a_node_cannot_report_on_the_snapshots_of_another_node() {
    // The snapshots are requested, in place on the former primary, and complete.
    for commands in [WITH_STANDBY, one_volume::MOVED, "standby data manual\nwork"] {
        let mut world = world::after(&one_volume::scenario(
            "",
            &format!("{commands}\nnode c\nplan"),
        ));
        let before = Vec::from_iter(world.state.snapshots().cloned());
        let shown = manager_core::status::snapshots(world.view());
        assert!(!before.is_empty());

        let c = world.state.node_named("c").expect("a node").id;
        let mut reports = ReplicationReports::default();
        for node in world.state.nodes().filter(|it| it.id != c) {
            for order in manager_core::state::replications::orders(&world.state, node.id) {
                let report = ReplicationReport {
                    version: order.version,
                    work: order.work,
                    is_done: true,
                    ..ReplicationReport::default()
                };
                reports.of_orders.insert(order.id, report);
            }
        }
        reports.unlisted = before.iter().map(|it| (it.id, content("data"))).collect();

        report_from_c(&mut world, reports);
        assert_eq!(Vec::from_iter(world.state.snapshots().cloned()), before);
        assert_eq!(manager_core::status::snapshots(world.view()), shown);
    }
}
