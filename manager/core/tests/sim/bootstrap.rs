//! The initial cluster: managers, workers, and images on some of them.

use crate::agent;
use crate::machine::Machine;
use crate::world::{Registry, World};
use common::cluster::{CertificateAuthority, Cluster, FEATURE_LEVEL};
use common::container::MountSource;
use common::image::ImageRef;
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::secret::Secret;
use common::service::TaskSpec;
use common::task::Slot;
use common::{ClusterId, NodeId, Stamp, Version};
use manager_core::state::change::Change;
use std::collections::BTreeSet;

pub(crate) const MANAGERS: u64 = 3;
/// It has all images and is never removed, so that every service can run somewhere.
pub(crate) const STEADY_NODE: NodeId = NodeId(1);
/// The machines run this version of skep or one of five imagined later ones, up to this level.
pub(crate) const NEWEST_LEVEL: u32 = FEATURE_LEVEL + 5;
const IMAGES: [&str; 3] = ["web:1", "db:1", "job:1"];
/// It declares `VOLUME /data`. No machine has it at first, so a task is placed before that shows.
pub(crate) const IMAGE_WITH_VOLUME: &str = "postgres:1";
/// Its containers exit right after the start.
const BAD_IMAGE: &str = "bad:1";

pub(crate) fn create_cluster(world: &mut World, managers: u64, workers: u64) {
    let nodes = managers + workers;
    let mut changes = vec![Change::InitCluster(Box::new(cluster()))];
    for id in (1..=nodes).map(NodeId) {
        let role = if id.0 <= managers {
            Role::Manager
        } else {
            Role::Worker
        };
        changes.push(Change::AddNode(Box::new(node(id, role))));
        let mut images = all_images();
        images.retain(|_| id == STEADY_NODE || !world.one_in(4));
        let feature_level = world.between(FEATURE_LEVEL.into(), NEWEST_LEVEL.into()) as u32;
        world
            .machines
            .insert(id, Machine::new(id, images, feature_level));
    }
    world.managers = (1..=managers).map(NodeId).collect();
    let mut images = all_images();
    images.retain(|_| world.one_in(2));
    world.registry = Registry {
        answers: true,
        images,
    };
    world.commit_unconditionally(changes);
    let all: Vec<NodeId> = world.machines.keys().copied().collect();
    all.into_iter().for_each(|id| agent::start(world, id));
}

/// The level that a change needs. The simulation pretends that the next version adds autolock.
pub(crate) fn level_of(change: &Change) -> u32 {
    if matches!(change, Change::SetUnlockKey { .. }) {
        FEATURE_LEVEL + 1
    } else {
        FEATURE_LEVEL
    }
}

/// The names of volumes, and the paths of bind mounts and devices.
pub(crate) fn sources(spec: &TaskSpec, slot: Slot) -> impl Iterator<Item = String> {
    let mounts = spec
        .container
        .mounts
        .iter()
        .filter_map(|it| match &it.source {
            MountSource::Volume(volume) => volume.name.as_ref(),
            MountSource::Bind(bind) => Some(&bind.path),
            MountSource::Tmpfs(_) => None,
        });
    let devices = spec.container.kernel.devices.iter().map(|it| &it.source);
    mounts
        .chain(devices)
        .map(move |it| it.replace("{{.Task.Slot}}", &slot.to_string()))
}

pub(crate) fn has_data(spec: &TaskSpec) -> bool {
    sources(spec, Slot::Replica(1)).next().is_some()
}

pub(crate) fn any_image(world: &mut World) -> ImageRef {
    IMAGES[world.rng.below(3) as usize]
        .parse()
        .expect("a valid image")
}

pub(crate) fn bad_image() -> ImageRef {
    BAD_IMAGE.parse().expect("a valid image")
}

pub(crate) fn image_with_volume() -> ImageRef {
    IMAGE_WITH_VOLUME.parse().expect("a valid image")
}

/// The paths that the image with this full reference declares with `VOLUME`.
pub(crate) fn volumes_of_image(full: &str) -> Vec<String> {
    if full.ends_with(IMAGE_WITH_VOLUME) {
        vec!["/data".to_owned()]
    } else {
        Vec::new()
    }
}

/// The full references of all images that the machines can have at first.
pub(crate) fn all_images() -> BTreeSet<String> {
    let full = |it: &&str| {
        it.parse::<ImageRef>()
            .expect("a valid image")
            .full()
            .to_owned()
    };
    IMAGES.iter().chain([&BAD_IMAGE]).map(full).collect()
}

fn cluster() -> Cluster {
    Cluster {
        id: ClusterId(1),
        version: Version(0),
        created: Stamp::default(),
        authority: CertificateAuthority {
            certificate_pem: String::new(),
            key_pem: Secret::default(),
        },
        worker_secret: Secret::default(),
        manager_secret: Secret::default(),
        task_history: 2,
        secrets_key: Secret::default(),
        peer_key: Secret::new(vec![7; 32]),
    }
}

pub(crate) fn node(id: NodeId, role: Role) -> Node {
    let name = format!("node{}", id.0).parse().expect("a valid name");
    Node::joining(
        id,
        name,
        NodeSpec::of_role(role),
        ([10, 0, 0, 1], 7373).into(),
        NodeKind::Full,
    )
}
