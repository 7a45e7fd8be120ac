//! Which images an automatic update takes. Any worker can give any image any name.

use crate::image_requests::{commit, node, web};
use crate::image_versions::{image, nodes, reports};
use common::image::{ImageRef, NodeImage, build_digest};
use common::service::Service;
use common::service::image_updates::{AutoUpdate, Follow};
use common::{IdGen, NodeId, Stamp};
use manager_core::features::builders::Builder;
use manager_core::leader::{Hello, Input, Leader, SessionId};
use manager_core::planner::reported_state::ReportedState;
use manager_core::requests::create_service;
use manager_core::requests::image_versions::{
    RegistryAnswer, base_image, find_for_automatic_update, record_builds,
};
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::state::image_updates::ImageUpdateChange;
use std::sync::Arc;

const WORKER: NodeId = NodeId(1);
const MANAGER: NodeId = NodeId(2);
const TAG: &str = "me/app:1";

fn tag() -> ImageRef {
    TAG.parse().expect("an image")
}

/// The service `web` has automatic updates, and this digest.
fn running(digest: &str) -> State {
    let mut spec = web(&format!("{TAG}@{digest}"));
    let at = "04:00".parse().expect("a time");
    spec.auto_update = Some(AutoUpdate {
        at,
        zone: Default::default(),
        follow: Follow::Tag,
    });

    let mut state = nodes();
    let created = create_service(&state, spec, &mut IdGen::from_seed(1));
    commit(&mut state, created.expect("the spec is valid").changes);
    state
}

fn service(state: &State) -> &Service {
    state.service_named("web").expect("it exists")
}

fn found(digest: &str) -> RegistryAnswer {
    let digest = digest.to_owned();
    RegistryAnswer::Found { digest }
}

/// The digest that an automatic update takes, if the registry gives this answer for the tag.
fn next_digest(state: &State, reported: &ReportedState, registry: RegistryAnswer) -> String {
    let version = find_for_automatic_update(state, reported, service(state), &tag());
    let answers = [(tag(), registry)].into();

    let (image, _) = version.choose(&answers);
    image.digest().expect("it has a digest").to_owned()
}

fn update_to(state: &mut State, digest: &str) -> ImageRef {
    let image = tag().with_digest(digest).expect("a digest");
    let Service { id, number, .. } = *service(state);
    let change = ImageUpdateChange::UpdateImage {
        number,
        image: image.clone(),
    };
    commit(
        state,
        vec![Change::ImageUpdate {
            service: id,
            change,
        }],
    );
    image
}

#[test]
fn the_tag_of_a_worker_neither_is_taken_nor_hides_the_registry() {
    let state = running("sha256:d1");
    let pulled = image("me/app:1 me/app@sha256:d1", "sha256:01", 1);

    for names in [TAG, "me/app:1 me/app@sha256:bad"] {
        let reported = reports(vec![image(names, "sha256:66", 9)], vec![pulled.clone()]);
        for (registry, expected) in [
            (found("sha256:d2"), "sha256:d2"),
            (RegistryAnswer::NotFound, "sha256:d1"),
            (
                RegistryAnswer::Failed {
                    reason: "down".to_owned(),
                },
                "sha256:d1",
            ),
        ] {
            assert_eq!(
                next_digest(&state, &reported, registry),
                expected,
                "{names}"
            );
        }
    }
}

#[test]
fn a_local_build_is_replaced_neither_by_a_tag_nor_by_the_registry() {
    let state = running("sha256:01");
    let reported = reports(
        vec![image(TAG, "sha256:66", 9)],
        vec![image(TAG, "sha256:01", 1)],
    );
    assert_eq!(
        next_digest(&state, &reported, found("sha256:d2")),
        "sha256:01"
    );
}

#[test]
fn a_users_build_is_taken_once() {
    let mut state = running("sha256:01");
    let reported = reports(
        vec![image(TAG, "sha256:66", 9)],
        vec![image(TAG, "sha256:02", 2)],
    );
    let other_tag = "me/app:2".parse().expect("an image");
    assert_eq!(
        record_builds(&state, &reported, &[other_tag], &[MANAGER]),
        []
    );

    let changes = record_builds(&state, &reported, &[tag()], &[MANAGER]);
    commit(&mut state, changes);
    assert_eq!(
        next_digest(&state, &reported, RegistryAnswer::NotFound),
        "sha256:02"
    );

    update_to(&mut state, "sha256:02");
    assert_eq!(service(&state).image_updates.built_image, None);
}

#[test]
fn a_build_of_the_current_version_withdraws_a_newer_one() {
    let mut state = running("sha256:01");
    for version in ["sha256:02", "sha256:01"] {
        let reported = reports(vec![image(TAG, version, 1)], Vec::new());
        let changes = record_builds(&state, &reported, &[tag()], &[WORKER]);
        commit(&mut state, changes);
        assert_eq!(
            next_digest(&state, &reported, RegistryAnswer::NotFound),
            version
        );
    }
}

/// The nodes from which a third node may copy the image, if both others report this one.
fn sources(mut state: State, wanted: &ImageRef, reported: &NodeImage) -> Vec<NodeId> {
    let receiver = NodeId(3);
    commit(
        &mut state,
        vec![Change::AddNode(Box::new(node(
            receiver,
            "c",
            "linux/amd64",
        )))],
    );
    let state = Arc::new(state);
    let now = Stamp::default();
    let mut leader = Leader::new(MANAGER, Arc::clone(&state), IdGen::from_seed(1), None, now);

    for id in [WORKER, MANAGER] {
        let node = state.node(id).expect("it exists");
        let hello = Box::new(Hello {
            digests: Default::default(),
            milestone: None,
            description: node.description.clone(),
            images: Some(vec![reported.clone()]),
            volumes: None,
            kind: node.kind,
            address: node.address,
        });
        leader.handle(
            Input::SessionOpened {
                session: SessionId(id.0),
                node: id,
                hello,
            },
            now,
        );
    }

    let sources = leader.image_sources(receiver, wanted, None);
    sources.iter().map(|(node, _)| node.id).collect()
}

#[test]
fn a_digest_of_the_registry_is_not_copied_from_workers() {
    let of_build = build_digest(1);
    for (digest, expected) in [
        ("sha256:d2", vec![MANAGER]),
        // The receiver checks a version, and a build's digest is not known in advance.
        ("sha256:02", vec![WORKER, MANAGER]),
        (&of_build, vec![WORKER, MANAGER]),
    ] {
        let mut reported = image(&format!("me/app@{digest}"), "sha256:02", 2);
        reported.platform = "linux/amd64".parse().expect("a platform");

        let mut state = running("sha256:d1");
        let wanted = update_to(&mut state, digest);
        assert_eq!(sources(state, &wanted, &reported), expected, "{digest}");

        assert_eq!(
            sources(nodes(), &wanted, &reported),
            [WORKER, MANAGER],
            "{digest}"
        );
    }
}

#[test]
fn neither_a_worker_nor_its_absence_makes_a_local_build_look_pulled() {
    let state = running("sha256:01");
    for on_worker in [
        vec![image("me/app:1 me/app@sha256:bad", "sha256:01", 1)],
        Vec::new(),
    ] {
        let reported = reports(on_worker, Vec::new());
        assert_eq!(
            next_digest(&state, &reported, found("sha256:d2")),
            "sha256:01"
        );
    }
}

#[test]
fn a_build_for_automatic_updates_takes_no_base_image_from_another_worker() {
    let state = running("sha256:01");
    let planted = image("node:20", "sha256:66", 9);
    let builder = Builder {
        node: MANAGER,
        node_name: "b".to_owned(),
        platform: planted.platform.clone(),
        is_emulated: false,
    };
    let reported = reports(vec![planted], Vec::new());
    let base = "node:20".parse().expect("an image");

    let other_tag = "me/other:1".parse().expect("an image");
    assert!(
        base_image(
            &state,
            &reported,
            &base,
            builder.node,
            &builder.platform,
            &[other_tag]
        )
        .is_some()
    );
    assert_eq!(
        base_image(
            &state,
            &reported,
            &base,
            builder.node,
            &builder.platform,
            &[tag()]
        ),
        None
    );
}
