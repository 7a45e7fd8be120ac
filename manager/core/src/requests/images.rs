//! Requests for images: lists them with the services that need them, and decides which nodes must
//! remove or receive them.

use super::{Answer, conflict};
use crate::planner::reported_state::ReportedState;
use crate::state::State;
use crate::state::lookup::NotFound;
use common::image::{ImageRef, NodeImage};
use common::service::ServiceSpec;
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// One version of an image on all nodes. It can have other names on each node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterImage {
    pub image: NodeImage,
    pub nodes: BTreeSet<NodeId>,
    pub users: ImageUsers,
}

/// The services that need an image.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImageUsers {
    pub services: BTreeSet<Name>,
    /// Other services, which can roll back to a version with the image.
    pub rollbacks: BTreeSet<Name>,
}

impl ImageUsers {
    fn of(state: &State, is_meant: impl Fn(&ImageRef) -> bool) -> ImageUsers {
        let needs = |it: &ServiceSpec| is_meant(&it.task.container.image);
        let mut users = ImageUsers::default();
        for service in state.active_services() {
            if needs(&service.spec) {
                users.services.insert(service.spec.name.clone());
            } else if service.history.iter().any(|it| needs(&it.spec)) {
                users.rollbacks.insert(service.spec.name.clone());
            }
        }
        users
    }

    fn is_empty(&self) -> bool {
        self.services.is_empty() && self.rollbacks.is_empty()
    }
}

/// Lists the images of all nodes that have reported to this leader.
pub fn all(state: &State, reported: &ReportedState) -> Vec<ClusterImage> {
    let mut versions: BTreeMap<&str, (NodeImage, BTreeSet<NodeId>)> = BTreeMap::new();
    for node in state.nodes() {
        for image in reported.images(node.id) {
            let version = versions.entry(&image.version);
            let (merged, nodes) = version.or_insert_with(|| (image.clone(), BTreeSet::new()));
            merged.references.extend(image.references.iter().cloned());
            merged.bytes = merged.bytes.max(image.bytes);
            merged.built_from.extend(image.built_from.iter().cloned());
            if image.chosen_at() > merged.chosen_at() && image.tags().next().is_some() {
                merged.tagged = image.tagged;
                merged.is_copy = image.is_copy;
            }
            nodes.insert(node.id);
        }
    }

    let mut images: Vec<ClusterImage> = versions
        .into_values()
        .map(|(image, nodes)| ClusterImage {
            users: ImageUsers::of(state, |it| image.is(it)),
            image,
            nodes,
        })
        .collect();

    // Images without a tag come last.
    images.sort_by_cached_key(|ClusterImage { image, .. }| {
        let tag = image.tags().next().cloned();
        (tag.is_none(), tag, std::cmp::Reverse(image.created))
    });
    images
}

/// The versions of an image with this name, or the only version that begins like this.
pub fn find<'a>(
    images: &'a [ClusterImage],
    given: &str,
) -> Result<Vec<&'a ClusterImage>, NotFound> {
    let named = images
        .iter()
        .filter(|it| name_in(&it.image, given).is_some());
    let named: Vec<&ClusterImage> = named.collect();
    if !named.is_empty() {
        return Ok(named);
    }

    let beginning = format!("sha256:{}", given.trim_prefix("sha256:"));
    let is_found = |it: &&ClusterImage| it.image.version.starts_with(&beginning);
    let found: Vec<&ClusterImage> = images.iter().filter(is_found).collect();

    let kind = "image";
    let given = given.to_owned();
    match found.len() {
        0 => Err(NotFound::Nothing { kind, given }),
        1 => Ok(found),
        count => Err(NotFound::Ambiguous { kind, given, count }),
    }
}

/// Returns `given` in full form, if the image has this name.
fn name_in(image: &NodeImage, given: &str) -> Option<ImageRef> {
    given
        .parse::<ImageRef>()
        .ok()
        .filter(|it| image.references.contains(it.full()))
}

/// The names or versions that each node must remove.
pub type Removal = BTreeMap<NodeId, Vec<String>>;

/// What a removal does with an image that a service needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needed {
    Refuse,
    /// The services copy or pull the image again if they can.
    Remove,
}

/// Removes all given images, or none if a service needs one of them.
pub fn remove(
    state: &State,
    reported: &ReportedState,
    given: &[String],
    needed: Needed,
) -> Answer<Removal> {
    let images = all(state, reported);
    let mut removal = Removal::new();
    let names: Vec<ImageRef> = given.iter().filter_map(|it| it.parse().ok()).collect();
    let is_given = |tag: &String| names.iter().any(|it| it.full() == tag);

    for given in given {
        for found in find(&images, given)? {
            let image = &found.image;
            // On each node, an image stays as long as it has a tag that is not removed.
            let tag = name_in(image, given).filter(|it| it.repository_and_tag().is_some());
            let on_nodes = found.nodes.iter().flat_map(|it| reported.images(*it));
            let mut copies = on_nodes.filter(|it| it.version == image.version);
            let users = match &tag {
                Some(tag) if !copies.any(|it| it.is(tag) && it.tags().all(is_given)) => {
                    ImageUsers::of(state, |it| it.full() == tag.full())
                }
                Some(_) | None => found.users.clone(),
            };
            if needed == Needed::Refuse {
                check_unused(given, &users)?;
            }

            let removed = tag.map_or_else(|| image.version.clone(), |it| it.full().to_owned());
            for node in &found.nodes {
                removal.entry(*node).or_default().push(removed.clone());
            }
        }
    }
    Ok(removal)
}

fn check_unused(given: &str, users: &ImageUsers) -> Answer<()> {
    let ImageUsers {
        services,
        rollbacks,
    } = users;
    let list = |names: &BTreeSet<Name>| {
        let names: Vec<&str> = names.iter().map(Name::as_str).collect();
        names.join(", ")
    };

    if !services.is_empty() {
        return conflict(format!(
            "{given} is in use by {}: remove the service first, or use `--force`",
            list(services)
        ));
    }
    if !rollbacks.is_empty() {
        return conflict(format!(
            "{} can roll back to {given}: use `--force` to remove it anyway",
            list(rollbacks)
        ));
    }
    Ok(())
}

/// Removes all images that no service needs.
pub fn prune(state: &State, reported: &ReportedState) -> Removal {
    let images = all(state, reported);

    let mut removal = Removal::new();
    for unused in images.iter().filter(|it| it.users.is_empty()) {
        for node in &unused.nodes {
            removal
                .entry(*node)
                .or_default()
                .push(unused.image.version.clone());
        }
    }
    removal
}

/// The versions that a node may remove if its disk is almost full, the oldest first. Those with a
/// user's tag stay, because they may have been built for the next deployment.
pub fn unused(state: &State, reported: &ReportedState, node: NodeId) -> Vec<String> {
    let unneeded = BTreeSet::from_iter(prune(state, reported).remove(&node).unwrap_or_default());
    let images = reported
        .images(node)
        .filter(|it| unneeded.contains(&it.version));
    let mut images: Vec<&NodeImage> = images
        .filter(|it| it.is_copy || it.tags().next().is_none())
        .collect();

    images.sort_by_key(|it| it.created.max(it.tagged));
    images.into_iter().map(|it| it.version.clone()).collect()
}
