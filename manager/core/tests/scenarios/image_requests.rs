//! `skep image ls`, `rm`, `prune` and `push`: which services need an image, and which nodes act.

use common::container::ContainerSpec;
use common::image::NodeImage;
use common::node::{Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::{NodeId, ServiceId, Stamp, Version};
use manager_core::planner::reported_state::ReportedState;
use manager_core::requests::images::{self, Needed, Removal};
use manager_core::requests::{self, RequestError};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

pub(crate) fn commit(state: &mut State, changes: Vec<Change>) {
    let stamp = Stamp::default();
    let version = Version(state.version().0 + 1);
    let batch = Batch::new(stamp, Atomicity::AllOrNothing, changes);
    assert_eq!(state.apply(version, &batch).refused, []);
}

pub(crate) fn web(image: &str) -> ServiceSpec {
    let task = TaskSpec::of_container(ContainerSpec::of_image(image.parse().expect("an image")));
    ServiceSpec::new(
        "web".parse().expect("a name"),
        Mode::Replicated { replicas: 1 },
        task,
    )
}

pub(crate) fn node(id: NodeId, name: &str, platform: &str) -> Node {
    let address = ([10, 0, 0, 1], 7373).into();
    let name = name.parse().expect("a name");
    let spec = NodeSpec::of_role(Role::Worker);
    let mut node = Node::joining(id, name, spec, address, NodeKind::Full);
    node.status.state = NodeState::Ready;
    node.description.platform = platform.parse().expect("a platform");
    node
}

/// An image with this name. Its platform is unknown.
pub(crate) fn image(name: &str, version: &str) -> NodeImage {
    let mut image = NodeImage {
        version: version.to_owned(),
        ..NodeImage::default()
    };
    image.add_name(&name.parse().expect("an image"));
    image
}

/// A service that was updated from `web:1` to `web:2`. Node A also has an image of its own.
fn cluster() -> (State, ReportedState) {
    let mut state = State::default();
    let mut reported = ReportedState::default();
    for (id, name, platform) in [(A, "a", "linux/amd64"), (B, "b", "linux/arm/v7")] {
        commit(
            &mut state,
            vec![Change::AddNode(Box::new(node(id, name, platform)))],
        );
    }
    let mut ids = common::IdGen::from_seed(1);
    let created = requests::create_service(&state, web("web:1"), &mut ids).expect("it is valid");
    commit(&mut state, created.changes);
    let (id, version) = {
        let service = state.services().next().expect("a service");
        (service.id, service.version)
    };
    update(&mut state, id, version);
    let one = image("web:1", "sha256:01");
    let two = image("web:2", "sha256:02");
    reported.set_images(
        A,
        vec![one.clone(), two.clone(), image("own:1", "sha256:03")],
    );
    reported.set_images(B, vec![one, two]);
    (state, reported)
}

fn update(state: &mut State, id: ServiceId, version: Version) {
    let updated = requests::update_service(state, id, version, web("web:2"));
    commit(state, updated.expect("it is valid").0);
}

#[test]
fn images_are_listed_with_their_users() {
    let (state, reported) = cluster();
    let listed: Vec<String> = images::all(&state, &reported)
        .iter()
        .map(|it| {
            let nodes = it.nodes.len();
            let users = &it.users;
            let counts = (users.services.len(), users.rollbacks.len());
            format!("{} {nodes} {counts:?}", it.image.version)
        })
        .collect();
    assert_eq!(
        listed,
        [
            "sha256:03 1 (0, 0)",
            "sha256:01 2 (0, 1)",
            "sha256:02 2 (1, 0)"
        ]
    );
}

#[test]
fn needed_images_are_only_removed_by_force() {
    let (state, reported) = cluster();
    let remove =
        |given: &str, needed| images::remove(&state, &reported, &[given.to_owned()], needed);
    for (given, reason) in [
        ("web:2", "in use by web"),
        ("sha256:02", "in use by web"),
        ("web:1", "web can roll back to web:1"),
        ("web:3", "no such image: web:3"),
    ] {
        let refused: RequestError = remove(given, Needed::Refuse).expect_err(given);
        assert!(refused.to_string().contains(reason), "{refused}");
    }
    let tag = vec!["docker.io/library/web:1".to_owned()];
    let both: Removal = [(A, tag.clone()), (B, tag)].into();
    assert_eq!(remove("web:1", Needed::Remove), Ok(both));
    let own: Removal = [(A, vec!["sha256:03".to_owned()])].into();
    assert_eq!(remove("03", Needed::Refuse), Ok(own.clone()));
    assert_eq!(images::prune(&state, &reported), own);
}

#[test]
fn a_pinned_version_is_needed_whatever_its_names_are() {
    let (mut state, mut reported) = cluster();
    let base = state
        .services()
        .map(|it| (it.id, it.version))
        .next()
        .expect("a service");
    let updated = requests::update_service(&state, base.0, base.1, web("web:4@sha256:04"));
    commit(&mut state, updated.expect("it is valid").0);
    let copy = image("web:4", "sha256:04");
    let mut built = copy.clone();
    built.add_name(&"web:latest".parse().expect("an image"));
    reported.set_images(A, vec![built]);
    let both = ["web:4", "web:latest"].map(str::to_owned);
    reported.forget_node(B);
    assert!(images::remove(&state, &reported, &both, Needed::Refuse).is_err());
    reported.set_images(B, vec![copy.clone()]);
    let remove = |it: &str| images::remove(&state, &reported, &[it.to_owned()], Needed::Refuse);
    assert!(remove("web:4").is_err() && remove("web:latest").is_ok());

    reported.set_images(
        A,
        vec![NodeImage {
            references: [].into(),
            ..copy
        }],
    );
    reported.forget_node(B);
    assert_eq!(images::prune(&state, &reported), Removal::new());
}
