//! Which version of an image a service gets when its tag has moved.

use crate::image_requests::{commit, node, web};
use common::container::PullPolicy;
use common::image::{ImageRef, NodeImage, ResolveImage, build_digest};
use common::node::{Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::ServiceSpec;
use common::{IdGen, NodeId, WallTime};
use manager_core::planner::reported_state::ReportedState;
use manager_core::requests::image_versions::{
    ImageVersion, RegistryAnswer, find, is_from_registry, local_tag, registry_client,
};
use manager_core::requests::{create_service, update_service};
use manager_core::state::State;
use manager_core::state::change::Change;
use std::sync::Arc;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// A manager and a worker.
fn nodes() -> State {
    let mut state = State::default();
    for (id, name, role) in [(A, "a", Role::Worker), (B, "b", Role::Manager)] {
        let name = name.parse().expect("a name");
        let address = ([10, 0, 0, 1], 7373).into();
        let mut node = Node::joining(id, name, NodeSpec::of_role(role), address, NodeKind::Full);
        node.status.state = NodeState::Ready;
        commit(&mut state, vec![Change::AddNode(Box::new(node))]);
    }
    state
}

fn image(names: &str, version: &str, created: u64) -> NodeImage {
    let version = version.to_owned();
    let created = WallTime(created);
    let mut image = NodeImage {
        version,
        created,
        ..NodeImage::default()
    };
    for name in names.split(' ') {
        image.add_name(&name.parse().expect("an image"));
    }
    image
}

fn reports(a: Vec<NodeImage>, b: Vec<NodeImage>) -> ReportedState {
    let mut reported = ReportedState::default();
    reported.set_images(A, a);
    reported.set_images(B, b);
    reported
}

/// The image on the nodes, and whether the registry must be asked.
fn found(version: &ImageVersion) -> (&str, bool) {
    (version.on_nodes.as_given(), !version.lookups().is_empty())
}

#[test]
fn the_newest_build_counts_before_the_registry() {
    let pulled = image("redis:8 redis@sha256:d8", "sha256:08", 1);
    let reported = reports(
        vec![image("app:1", "sha256:01", 1), pulled.clone()],
        vec![image("app:1", "sha256:02", 2), pulled],
    );
    for (given, expected) in [
        ("app:1", ("app:1@sha256:02", false)),
        ("redis:8", ("redis:8@sha256:d8", true)),
        ("redis", ("redis", true)),
        ("app:1@sha256:01", ("app:1@sha256:01", false)),
    ] {
        let version = find(&nodes(), &reported, &web(given), ResolveImage::Always, None);
        assert_eq!(found(&version), expected, "{given}");
    }
    assert_eq!(registry_client(&nodes()), Some(B));
}

/// All images have the same creation time.
#[test]
fn a_new_build_replaces_the_current_version() {
    let mut state = nodes();
    let [one, two] = ["sha256:01", "sha256:02"].map(|it| image("app:1", it, 0));
    let created = create_service(&state, web("app:1@sha256:01"), &mut IdGen::from_seed(1));
    commit(&mut state, created.expect("it is valid").changes);
    let find_with = |state: &State, resolve| {
        let reported = reports(vec![one.clone()], vec![two.clone()]);
        find(state, &reported, &web("app:1"), resolve, None)
            .on_nodes
            .to_string()
    };
    assert_eq!(find_with(&state, ResolveImage::Always), "app:1@sha256:02");
    assert_eq!(find_with(&state, ResolveImage::Changed), "app:1@sha256:01");
    assert_eq!(find_with(&state, ResolveImage::Never), "app:1@sha256:01");

    let service = state.service_named("web").expect("it exists");
    let base = (service.id, service.version);
    let updated = update_service(&state, base.0, base.1, web("app:1@sha256:02"));
    commit(&mut state, updated.expect("it is valid").0);
    assert_eq!(find_with(&state, ResolveImage::Always), "app:1@sha256:02");
}

#[test]
fn a_build_for_several_platforms_is_one_version() {
    let digest = build_digest(1);
    for (name, expected, has_warning) in [
        ("app:1".to_owned(), "app:1".to_owned(), true),
        (
            format!("app:1 app@{digest}"),
            format!("app:1@{digest}"),
            false,
        ),
    ] {
        let mut arm = image(&name, "sha256:01", 1);
        arm.platform = "linux/arm64".parse().expect("a platform");
        let reported = reports(vec![arm], vec![image(&name, "sha256:02", 2)]);
        let version = find(
            &nodes(),
            &reported,
            &web("app:1"),
            ResolveImage::Always,
            None,
        );
        assert_eq!(
            version.choose(&[].into()).1,
            None,
            "no node needs the image for ARM"
        );
        let mut state = nodes();
        let pi = node(NodeId(3), "pi", "linux/arm64/v8");
        commit(&mut state, vec![Change::AddNode(Box::new(pi))]);
        let version = find(&state, &reported, &web("app:1"), ResolveImage::Always, None);
        // Without a common digest, only the worker says what the tag means on its platform.
        assert_eq!(found(&version), (&*expected, has_warning));
        assert_eq!(version.choose(&[].into()).1.is_some(), has_warning);
    }
}

#[test]
fn a_new_build_for_one_of_two_platforms_keeps_the_version() {
    let mut state = nodes();
    let pinned = format!("app:1@{}", build_digest(1));
    commit(
        &mut state,
        vec![Change::AddNode(Box::new(node(
            NodeId(3),
            "pi",
            "linux/arm64",
        )))],
    );
    let created = create_service(&state, web(&pinned), &mut IdGen::from_seed(1));
    commit(&mut state, created.expect("it is valid").changes);
    let mut arm = image(&format!("app:1 {pinned}"), "sha256:01", 1);
    arm.platform = "linux/arm64".parse().expect("a platform");
    let reported = reports(vec![arm], vec![image("app:1", "sha256:02", 2)]);
    let version = find(&state, &reported, &web("app:1"), ResolveImage::Always, None);
    let (image, warning) = version.choose(&[].into());
    assert_eq!(image.as_given(), pinned);
    assert!(warning.is_some_and(|it| it.contains("the service keeps its version")));
}

/// Deploys `me/app:1`. The service had the digests of `history`, and the registry answers the
/// lookups in order with a digest or `down`. Returns the new digest, and whether there is a warning.
fn deploy(history: &[&str], on_nodes: &[&NodeImage], registry: &[&str]) -> (String, bool) {
    deploy_with(ResolveImage::Always, history, on_nodes, registry)
}

/// Deploys from the node that has the first image, as a Compose file is. No registry may be asked.
fn deploy_without_pull(history: &[&str], on_nodes: &[&NodeImage]) -> String {
    let (digest, has_warning) = deploy_with(ResolveImage::Missing, history, on_nodes, &[]);
    assert!(!has_warning);
    digest
}

fn deploy_with(
    resolve: ResolveImage,
    history: &[&str],
    on_nodes: &[&NodeImage],
    registry: &[&str],
) -> (String, bool) {
    let mut state = nodes();
    let mut reported = ReportedState::default();
    for digest in history {
        let spec = web(&format!("me/app:1@sha256:{digest}"));
        let changes = match state.service_named("web") {
            None => create_service(&state, spec, &mut IdGen::from_seed(1)).map(|it| it.changes),
            Some(it) => update_service(&state, it.id, it.version, spec).map(|it| it.0),
        };
        commit(&mut state, changes.expect("it is valid"));
    }
    for (node, image) in [A, B].into_iter().zip(on_nodes) {
        reported.set_images(node, vec![(*image).clone()]);
    }
    let version = find(&state, &reported, &web("me/app:1"), resolve, Some(A));
    assert!(
        !registry.is_empty() || version.lookups().is_empty(),
        "the registry was asked"
    );
    let answers = registry.iter().map(|it| match *it {
        "down" => RegistryAnswer::Failed {
            reason: "no route".to_owned(),
        },
        digest => RegistryAnswer::Found {
            digest: format!("sha256:{digest}"),
        },
    });
    let answers = version
        .lookups()
        .into_iter()
        .cloned()
        .zip(answers)
        .collect();
    let (image, warning) = version.choose(&answers);
    (
        image.digest().unwrap_or_default().replace("sha256:", ""),
        warning.is_some(),
    )
}

fn copy(image: &NodeImage) -> NodeImage {
    NodeImage {
        is_copy: true,
        tagged: WallTime(99),
        ..image.clone()
    }
}

#[test]
fn an_unreachable_registry_causes_a_warning() {
    let pulled = copy(&image("me/app:1 me/app@sha256:d2", "sha256:02", 2));
    assert_eq!(deploy(&[], &[&pulled], &["d3"]), ("d3".into(), false));
    assert_eq!(deploy(&[], &[&pulled], &["down"]), ("d2".into(), true));
    assert_eq!(deploy(&[], &[], &["down"]), (String::new(), true));
    assert_eq!(
        deploy(&["d2", "d1"], &[&pulled], &["down"]),
        ("d1".into(), true)
    );
}

#[test]
fn a_tag_can_move_back_to_an_older_build() {
    let one = NodeImage {
        tagged: WallTime(3),
        ..image("me/app:1", "sha256:01", 1)
    };
    let two = copy(&image("me/app:1", "sha256:02", 2));
    assert_eq!(
        deploy(&["01", "02"], &[&one, &two], &["down"]),
        ("01".into(), false)
    );
    assert_eq!(
        deploy(&["02", "01"], &[&two], &["down"]),
        ("01".into(), false)
    );
}

#[test]
fn an_old_build_does_not_hide_the_registry() {
    let built = image("me/app:1", "sha256:01", 1);
    let pushed = image("me/app:1 me/app@sha256:d2", "sha256:02", 2);
    assert_eq!(
        deploy(&["01"], &[&pushed, &copy(&built)], &["d3"]),
        ("d3".into(), false)
    );
    assert_eq!(deploy(&["01"], &[&built], &["d3"]), ("01".into(), true));
}

#[test]
fn the_registry_shows_whether_the_containerd_store_has_pulled_an_image() {
    let mut stored = image("me/app:1 me/app@sha256:d1", "sha256:01", 1);
    stored.unconfirmed_digest = Some("sha256:d1".to_owned());
    assert_eq!(deploy(&[], &[&stored], &["d2", "d1"]), ("d2".into(), false));
    assert_eq!(
        deploy(&[], &[&stored], &["d2", "down"]),
        ("01".into(), true)
    );
    assert_eq!(
        deploy(&[], &[&stored], &["down", "down"]),
        ("01".into(), true)
    );
}

#[test]
fn an_image_with_a_new_name_counts_as_built() {
    let renamed = image("me/app:1 other/app@sha256:d1", "sha256:01", 1);
    assert_eq!(deploy(&[], &[&renamed], &["d2"]), ("01".into(), true));
}

/// Version `number` of `me/app:1`, which a user has pulled.
fn pulled(number: u64) -> NodeImage {
    let names = format!("me/app:1 me/app@sha256:d{number}");
    image(&names, &format!("sha256:0{number}"), number)
}

#[test]
fn a_compose_file_asks_the_registry_only_for_a_missing_image() {
    assert_eq!(deploy_without_pull(&[], &[&pulled(1)]), "d1");
    assert_eq!(deploy_without_pull(&["d1"], &[&copy(&pulled(1))]), "d1");
    assert_eq!(deploy_without_pull(&["d1"], &[]), "d1");

    let missing = deploy_with(ResolveImage::Missing, &[], &[], &["d2"]);
    assert_eq!(missing, ("d2".into(), false));
}

#[test]
fn a_pull_on_the_deploying_node_rolls_out() {
    let in_use = copy(&pulled(1));
    assert_eq!(deploy_without_pull(&["d1"], &[&pulled(2), &in_use]), "d2");

    // Neither a pull on another node counts, nor one that skep has made for another service.
    assert_eq!(deploy_without_pull(&["d1"], &[&in_use, &pulled(2)]), "d1");
    let for_other_service = copy(&pulled(2));
    assert_eq!(
        deploy_without_pull(&["d1"], &[&for_other_service, &in_use]),
        "d1"
    );
}

#[test]
fn an_old_pull_on_the_deploying_node_is_no_downgrade() {
    let in_use = copy(&pulled(2));
    assert_eq!(deploy_without_pull(&["d2"], &[&pulled(1), &in_use]), "d2");
    assert_eq!(deploy_without_pull(&["d2"], &[&pulled(1)]), "d2");
}

/// The service got version 2 while the deploying node had `before` under the tag. Returns the
/// version that a deployment chooses once that node has `after`.
fn redeploy(before: Vec<NodeImage>, after: NodeImage) -> String {
    let mut state = nodes();
    let on_nodes = |on_a| reports(on_a, vec![copy(&pulled(2))]);

    let mut spec = web("me/app:1@sha256:d2");
    spec.local_tag = local_tag(&state, &on_nodes(before), &spec, Some(A));
    let created = create_service(&state, spec, &mut IdGen::from_seed(1));
    commit(&mut state, created.expect("it is valid").changes);

    let reported = on_nodes(vec![after]);
    let version = find(
        &state,
        &reported,
        &web("me/app:1"),
        ResolveImage::Missing,
        Some(A),
    );
    version.on_nodes.to_string()
}

#[test]
fn an_older_version_rolls_out_if_a_user_moves_the_tag_to_it() {
    assert_eq!(redeploy(vec![pulled(2)], pulled(1)), "me/app:1@sha256:d1");
    assert_eq!(redeploy(vec![], pulled(1)), "me/app:1@sha256:d1");
}

#[test]
fn a_clock_that_ran_ahead_causes_no_downgrade() {
    let left_behind = NodeImage {
        tagged: WallTime(u64::MAX),
        ..pulled(1)
    };
    assert_eq!(
        redeploy(vec![left_behind.clone()], left_behind),
        "me/app:1@sha256:d2"
    );
}

#[test]
fn a_build_on_any_node_rolls_out_without_a_pull() {
    let [one, two] = [1, 2].map(|it| image("me/app:1", &format!("sha256:0{it}"), it));
    assert_eq!(deploy_without_pull(&["01"], &[&one, &two]), "02");
}

#[test]
fn the_digest_of_the_registry_is_no_newer_version() {
    let mut stored = pulled(1);
    stored.unconfirmed_digest = Some("sha256:d1".to_owned());
    assert_eq!(
        deploy(&["01"], &[&stored], &["d1", "d1"]),
        ("01".into(), false)
    );
}

/// The worker has its own image under a tag, and the manager has none. The registry has `d1` for
/// the tag, and also the older `d0`. Returns the chosen digest, and whether there is a warning.
fn deploy_beside_worker(
    state: &State,
    spec: &ServiceSpec,
    on_worker: NodeImage,
    is_registry_up: bool,
) -> (String, bool) {
    let reported = reports(vec![on_worker], Vec::new());
    let version = find(state, &reported, spec, ResolveImage::Missing, Some(B));

    let answer = |image: &ImageRef| match image.digest().unwrap_or("sha256:d1") {
        _ if !is_registry_up => RegistryAnswer::Failed {
            reason: "no route".to_owned(),
        },
        digest @ ("sha256:d0" | "sha256:d1") => RegistryAnswer::Found {
            digest: digest.to_owned(),
        },
        _ => RegistryAnswer::NotFound,
    };
    let lookups = version.lookups().into_iter();
    let answers = lookups.map(|it| (it.clone(), answer(it))).collect();

    let (image, warning) = version.choose(&answers);
    let digest = image.digest().unwrap_or_default();
    (digest.replace("sha256:", ""), warning.is_some())
}

#[test]
fn a_worker_s_tag_does_not_decide_what_a_registry_s_image_means() {
    let built = image("me/app:1", "sha256:66", 9);
    let with_false_digest = image("me/app:1 me/app@sha256:d6", "sha256:66", 9);
    let spec = web("me/app:1");

    let new = |image: &NodeImage| deploy_beside_worker(&nodes(), &spec, image.clone(), true);
    assert_eq!(new(&built), ("d1".into(), true));
    assert_eq!(new(&with_false_digest).0, "d1");
    assert_eq!(new(&pulled(0)), ("d0".into(), false), "no upgrade");

    let mut state = nodes();
    let created = create_service(&state, web("me/app:1@sha256:d0"), &mut IdGen::from_seed(1));
    commit(&mut state, created.expect("it is valid").changes);
    let running = deploy_beside_worker(&state, &spec, built, true);
    assert_eq!(running, ("d0".into(), true));
}

#[test]
fn a_registry_that_does_not_answer_gives_no_service_to_a_worker() {
    let spec = web("me/app:1");
    let forged = image("me/app:1", "sha256:66", 9);

    let mut deployed = web("me/app:1@sha256:d0");
    let found = RegistryAnswer::Found {
        digest: "sha256:d0".to_owned(),
    };
    let answers = [(spec.task.container.image.clone(), found)].into();

    let mut running = nodes();
    let no_images = ReportedState::default();
    let tag = &spec.task.container.image;
    deployed.is_from_registry =
        is_from_registry(&running, &no_images, &deployed, tag, Some(B), &answers);
    let created = create_service(&running, deployed, &mut IdGen::from_seed(1));
    commit(&mut running, created.expect("it is valid").changes);

    // No node needs to have the image of a running service: the worker may have deleted it.
    for (state, on_manager) in [(running, Vec::new()), (nodes(), vec![pulled(0)])] {
        let reported = reports(vec![forged.clone()], on_manager);

        for resolve in [ResolveImage::Missing, ResolveImage::Always] {
            let version = find(&state, &reported, &spec, resolve, Some(B));
            let failed = RegistryAnswer::Failed {
                reason: "no route".to_owned(),
            };
            let lookups = version.lookups().into_iter();
            let answers = lookups.map(|it| (it.clone(), failed.clone())).collect();

            let (image, warning) = version.choose(&answers);
            assert_eq!(image.digest(), Some("sha256:d0"), "{resolve:?}");
            assert!(warning.is_some());
        }
    }
}

#[test]
fn without_a_registry_a_worker_s_image_counts_unless_the_service_always_pulls() {
    let mut spec = web("me/app:1");
    let offline = deploy_beside_worker(&nodes(), &spec, pulled(1), false);
    assert_eq!(
        offline.0, "01",
        "the version needs no registry to be copied"
    );

    Arc::make_mut(&mut spec.task).container.pull_policy = PullPolicy::Always;
    let offline = deploy_beside_worker(&nodes(), &spec, pulled(1), false);
    assert_eq!(offline, (String::new(), true));
}
