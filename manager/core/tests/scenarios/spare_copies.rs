//! An image that only one node has is copied to a second one, if a service needs it.

use crate::image_requests::{commit, image, node, web};
use common::container::ImageShare;
use common::image::NodeImage;
use common::node::{DownReason, NodeState};
use common::service::ServiceSpec;
use common::{IdGen, NodeId, Timestamp};
use manager_core::features::spare_copies::SpareCopies;
use manager_core::planner::reported_state::ReportedState;
use manager_core::requests;
use manager_core::state::State;
use manager_core::state::change::Change;
use std::sync::Arc;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const ARM: NodeId = NodeId(4);

/// Three equal nodes and another one. The service was created at the time 0.
fn cluster(spec: ServiceSpec, b: NodeState) -> State {
    let mut state = State::default();
    for (id, name, platform) in [
        (ARM, "arm", "linux/arm/v7"),
        (A, "a", "linux/amd64"),
        (B, "b", "linux/amd64"),
        (C, "c", "linux/amd64"),
    ] {
        let mut node = node(id, name, platform);
        if id == B {
            node.status.state = b.clone();
        }
        commit(&mut state, vec![Change::AddNode(Box::new(node))]);
    }
    let created = requests::create_service(&state, spec, &mut IdGen::from_seed(1));
    commit(&mut state, created.expect("it is valid").changes);
    state
}

fn amd64(name: &str) -> NodeImage {
    let platform = "linux/amd64".parse().expect("a platform");
    NodeImage {
        platform,
        ..image(name, "sha256:01")
    }
}

/// The nodes that copy the image at these times, in seconds.
fn copies(state: &State, reported: &ReportedState, times: &[u64]) -> Vec<Option<NodeId>> {
    let mut copies = SpareCopies::default();
    let mut next = |at: u64| copies.next(state, reported, Timestamp(at * 1_000));
    times.iter().map(|at| next(*at).map(|it| it.node)).collect()
}

#[test]
fn another_node_copies_the_image_after_the_deployment() {
    let state = cluster(web("web:1"), NodeState::Ready);
    let mut reported = ReportedState::default();
    reported.set_images(A, vec![amd64("web:1"), amd64("unused:1")]);
    let expected = [
        None,
        Some(B),
        Some(C),
        None,
        Some(B),
        Some(C),
        None,
        Some(B),
    ];
    assert_eq!(
        copies(&state, &reported, &[29, 30, 40, 89, 90, 100, 209, 210]),
        expected
    );
    reported.set_images(C, vec![amd64("web:1")]);
    assert_eq!(copies(&state, &reported, &[30]), [None]);
}

#[test]
fn images_from_registries_are_not_copied() {
    let state = cluster(web("web:1"), NodeState::Ready);
    let mut pulled = amd64("web:1");
    pulled.add_name(&"web@sha256:02".parse().expect("an image"));
    let mut reported = ReportedState::default();
    reported.set_images(A, vec![pulled]);
    assert_eq!(copies(&state, &reported, &[30]), [None]);
}

#[test]
fn a_registry_with_another_name_for_the_image_does_not_count() {
    let state = cluster(web("web:1@sha256:01"), NodeState::Ready);
    let mut renamed = amd64("web:1");
    renamed.add_name(&"vendor/web@sha256:02".parse().expect("an image"));
    let mut reported = ReportedState::default();
    reported.set_images(A, vec![renamed]);
    assert_eq!(copies(&state, &reported, &[30]), [Some(B)]);
}

#[test]
fn services_can_exclude_copies() {
    let mut spec = web("web:1");
    Arc::make_mut(&mut spec.task).container.image_share = ImageShare::Never;
    let mut reported = ReportedState::default();
    reported.set_images(A, vec![amd64("web:1")]);
    assert_eq!(
        copies(&cluster(spec, NodeState::Ready), &reported, &[30]),
        [None]
    );
}

#[test]
fn a_node_may_only_be_restarting() {
    let state = cluster(web("web:1"), NodeState::Down(DownReason::ShutDown));
    let mut reported = ReportedState::default();
    for node in [A, B] {
        reported.set_images(node, vec![amd64("web:1")]);
    }
    assert_eq!(copies(&state, &reported, &[299, 300]), [None, Some(C)]);
}
