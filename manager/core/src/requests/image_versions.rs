//! Decides which version of its image a service gets. A tag can move to a newer version, so the
//! spec contains the digest of one version: `redis:7@sha256:…`.
//!
//! A worker can give any image any tag. So its tag decides only if no registry has that name.

use crate::planner::reported_state::ReportedState;
use crate::state::State;
use common::container::{ContainerSpec, ImageShare};
use common::image::platform::Platform;
use common::image::{ImageRef, LocalTag, NodeImage, ResolveImage};
use common::node::{Availability, Node, Role};
use common::service::{Service, ServiceSpec};
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// What the registries have answered for each image.
pub type RegistryAnswers = BTreeMap<ImageRef, RegistryAnswer>;

/// The result of asking a registry for the digest of a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegistryAnswer {
    Found {
        digest: String,
    },
    /// No registry has the image.
    NotFound,
    /// The registry lacks the image, or wants a login for it. Many don't say which.
    Denied {
        reason: String,
    },
    /// It is unknown whether the registry has the image. The reason is for the user.
    Failed {
        reason: String,
    },
}

/// The choice of the version that a service gets for the tag of its image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageVersion {
    given: ImageRef,
    /// The image with the digest of the newest version on the nodes. Without a digest if the nodes
    /// have none, or different ones for several platforms.
    pub on_nodes: ImageRef,
    origin: Origin,
    /// A registry's digests for `on_nodes`. Changing to one would only replace the tasks.
    synonyms: BTreeSet<String>,
    warning: Option<String>,
    /// It is set if `on_nodes` rests only on what a worker reports.
    claim: Option<Box<Claim>>,
}

/// A worker's report of what a tag means, and what to use instead if a registry has that tag.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Claim {
    worker: Name,
    /// The digests that a registry may have for the worker's image.
    digests: BTreeSet<String>,
    /// The worker's image under one of those. If the registry confirms it, a new service can start
    /// on it instead of on the newest version, so that `down` and `up` don't upgrade a database.
    pulled: Option<ImageRef>,
    /// What to assume if the registry doesn't say whether it has the tag.
    is_from_registry: bool,
    without_workers: ImageVersion,
}

/// Whose images are considered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Nodes {
    All,
    /// The managers, and the node where the user works.
    Trusted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Origin {
    /// The registry is not asked.
    Fixed,
    /// The registry may have a newer version.
    Registry,
    /// It was built on a node, or pushed to one.
    Node,
    /// `Registry` if the registry has this digest, otherwise `Node`.
    Unconfirmed(ImageRef),
    /// The version is decided. If the registry has this digest for it, nodes with another type of
    /// processor can pull it too.
    FixedOrPullable(ImageRef),
}

impl RegistryAnswer {
    pub fn digest(&self) -> Option<&str> {
        match self {
            RegistryAnswer::Found { digest } => Some(digest),
            RegistryAnswer::NotFound
            | RegistryAnswer::Denied { .. }
            | RegistryAnswer::Failed { .. } => None,
        }
    }

    /// Returns `None` if the answer doesn't say.
    fn has_image(&self) -> Option<bool> {
        match self {
            RegistryAnswer::Found { .. } => Some(true),
            RegistryAnswer::NotFound => Some(false),
            RegistryAnswer::Denied { .. } | RegistryAnswer::Failed { .. } => None,
        }
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            RegistryAnswer::Denied { reason } | RegistryAnswer::Failed { reason } => Some(reason),
            RegistryAnswer::Found { .. } | RegistryAnswer::NotFound => None,
        }
    }
}

impl ImageVersion {
    /// The images whose digests [`ImageVersion::choose`] needs.
    pub fn lookups(&self) -> Vec<&ImageRef> {
        let mut lookups = self.own_lookups();

        if let Some(claim) = &self.claim {
            lookups.push(&self.given);
            lookups.extend(&claim.pulled);
            lookups.extend(claim.without_workers.lookups());
        }
        lookups
    }

    /// Takes the newest version even from a worker, for an image that the cluster builds itself.
    pub fn trust_workers(&mut self) {
        self.claim = None;
    }

    /// Returns the image for the spec, and a warning.
    pub fn choose(mut self, answers: &RegistryAnswers) -> (ImageRef, Option<String>) {
        let is_found = |image| {
            answers
                .get(image)
                .and_then(RegistryAnswer::digest)
                .is_some()
        };

        let is_registry_s = |claim: &Claim| {
            let answer = answers.get(&self.given).and_then(RegistryAnswer::has_image);
            answer.unwrap_or(claim.is_from_registry)
        };

        let claim = self.claim.take();
        let Some(claim) = claim.filter(|it| is_registry_s(it)) else {
            return self.choose_by_origin(answers);
        };
        if let Some(pulled) = claim.pulled.as_ref().filter(|it| is_found(it)) {
            return (pulled.clone(), None);
        }

        let (image, warning) = claim.without_workers.choose_by_origin(answers);
        let is_same = image.digest().is_some_and(|it| claim.digests.contains(it));
        if is_same || self.origin == Origin::Registry {
            return (image, warning);
        }

        let warning = format!(
            "node {} has its own version of {}, but the registry's takes precedence. To run that \
             node's, use the image {}",
            claim.worker, self.given, self.on_nodes
        );
        (image, Some(warning))
    }

    fn own_lookups(&self) -> Vec<&ImageRef> {
        match &self.origin {
            Origin::Fixed => Vec::new(),
            Origin::Node if self.given.has_official_name() => Vec::new(),
            Origin::Node | Origin::Registry => vec![&self.given],
            Origin::Unconfirmed(image) => vec![&self.given, image],
            Origin::FixedOrPullable(image) => vec![image],
        }
    }

    fn choose_by_origin(self, answers: &RegistryAnswers) -> (ImageRef, Option<String>) {
        let ImageVersion {
            given,
            on_nodes,
            origin,
            synonyms,
            warning,
            claim: _,
        } = self;
        let found = |image| given.with_digest(answers.get(image)?.digest()?);
        let failure_of = |image| answers.get(image)?.failure();

        let is_from_registry = match &origin {
            Origin::Fixed => return (on_nodes, warning),
            Origin::FixedOrPullable(image) => {
                return found(image).map_or((on_nodes, warning), |it| (it, None));
            }
            Origin::Registry => true,
            Origin::Node => false,
            // If the registry is unreachable, the image may be from there.
            Origin::Unconfirmed(image) => {
                let is_unreachable = failure_of(image).is_some() && failure_of(&given).is_some();
                found(image).is_some() || is_unreachable
            }
        };

        let is_synonym = |it: &ImageRef| it.digest().is_some_and(|it| synonyms.contains(it));
        let failure = failure_of(&given);
        let warning = match (is_from_registry, found(&given)) {
            (true, Some(image)) if is_synonym(&image) => None,
            (true, Some(image)) => return (image, None),
            (true, None) if on_nodes.digest().is_none() => failure.map(|reason| {
                format!("{given} gets no digest, so nodes may run different versions\n  {reason}")
            }),
            (true, None) => failure.map(|reason| {
                format!(
                    "using the version of {given} that's on the nodes, although the registry may \
                     have a newer one\n  {reason}"
                )
            }),
            (false, Some(_)) => Some(format!(
                "{given}: using the image that was built or loaded on a node; for the one in the \
                 registry, set `pull_policy: always`, or use `service update --pull always`"
            )),
            (false, None) => warning,
        };
        (on_nodes, warning)
    }
}

/// Finds the version of the spec's image. The one that a user has built or tagged last counts. If
/// that came from a registry, `resolve` says whether the registry is asked for a newer one.
pub fn find(
    state: &State,
    reported: &ReportedState,
    spec: &ServiceSpec,
    resolve: ResolveImage,
    deploying_node: Option<NodeId>,
) -> ImageVersion {
    let request = Request {
        state,
        reported,
        container: &spec.task.container,
        service: state.service_named(spec.name.as_str()).map(|it| &**it),
        resolve,
        deploying_node,
    };
    request.find()
}

/// Finds the version of a build's base image, as for a new service on the node that builds.
pub fn base_image(
    state: &State,
    reported: &ReportedState,
    image: &ImageRef,
    platform: &Platform,
    builder: NodeId,
) -> ImageVersion {
    let container = ContainerSpec {
        platform: Some(platform.clone()),
        ..ContainerSpec::of_image(image.clone())
    };

    let request = Request {
        state,
        reported,
        container: &container,
        service: None,
        resolve: ResolveImage::Missing,
        deploying_node: Some(builder),
    };
    request.find()
}

/// Returns the [`ServiceSpec::local_tag`] for a spec whose image has its version.
pub fn local_tag(
    state: &State,
    reported: &ReportedState,
    spec: &ServiceSpec,
    deploying_node: Option<NodeId>,
) -> Option<LocalTag> {
    let image = &spec.task.container.image;
    if let Some(current) = state.service_named(spec.name.as_str())
        && current.spec.task.container.image == *image
    {
        return current.spec.local_tag.clone();
    }

    let node = deploying_node.filter(|it| reported.has_reported_images(*it))?;
    let tagged = reported.image_on(node, &image.without_digest()?);
    Some(LocalTag {
        node,
        version: tagged.map(|it| it.version.clone()),
    })
}

/// Returns the [`ServiceSpec::is_from_registry`] for a spec whose image has its version. `given` is
/// the image as the user wrote it.
pub fn is_from_registry(
    state: &State,
    reported: &ReportedState,
    spec: &ServiceSpec,
    given: &ImageRef,
    deploying_node: Option<NodeId>,
    answers: &RegistryAnswers,
) -> bool {
    let service = state.service_named(spec.name.as_str()).map(|it| &**it);
    let image = &spec.task.container.image;
    if let Some(current) = service
        && current.spec.task.container.image == *image
    {
        return current.spec.is_from_registry;
    }
    // No registry is asked about a pinned image, so it may be from one.
    if given.digest().is_some() {
        return true;
    }

    let Some(tag) = image.without_digest() else {
        return false;
    };
    if let Some(has_tag) = answers.get(&tag).and_then(RegistryAnswer::has_image) {
        return has_tag;
    }

    let request = Request {
        state,
        reported,
        container: &ContainerSpec::of_image(tag),
        service,
        resolve: ResolveImage::Never,
        deploying_node,
    };
    request.is_from_registry()
}

/// Whether the service's image is from a registry, and this one has the same repository.
pub fn stays_with_registry(service: &Service, image: &ImageRef) -> bool {
    let repository = |image: &ImageRef| {
        let tag = image.without_digest()?;
        tag.repository_and_tag().map(|(it, _)| it.to_owned())
    };
    let current = repository(&service.spec.task.container.image);

    service.spec.is_from_registry && current.is_some() && current == repository(image)
}

/// A tag whose version is wanted.
#[derive(Clone, Copy)]
struct Request<'a> {
    state: &'a State,
    reported: &'a ReportedState,
    container: &'a ContainerSpec,
    service: Option<&'a Service>,
    resolve: ResolveImage,
    deploying_node: Option<NodeId>,
}

impl<'a> Request<'a> {
    fn find(&self) -> ImageVersion {
        let container = self.container;
        if container.always_pulls() {
            return self.find_among(Nodes::Trusted);
        }

        let mut version = self.find_among(Nodes::All);
        let pinned = self.current_image().filter(|it| it.digest().is_some());

        let may_pull = matches!(
            container.missing_image_source(),
            Some(ImageShare::Prefer | ImageShare::Never)
        );
        let is_chosen_now = match self.resolve {
            ResolveImage::Never => false,
            ResolveImage::Always => container.image.repository_and_tag().is_some(),
            ResolveImage::Missing | ResolveImage::Changed => {
                container.image.repository_and_tag().is_some() && pinned != Some(&version.on_nodes)
            }
        };
        if !may_pull || !is_chosen_now {
            return version;
        }

        let candidates = Candidates::of(self);
        if let Some((worker, image)) = self.claim_on(&version.on_nodes, &candidates) {
            let digests = candidates.registry_digests(image);
            let is_new = self.resolve == ResolveImage::Missing && pinned.is_none();
            let pulled = digests.first().filter(|_| is_new);

            version.claim = Some(Box::new(Claim {
                worker: worker.name.clone(),
                pulled: pulled.and_then(|it| container.image.with_digest(it)),
                digests,
                is_from_registry: self.is_from_registry(),
                without_workers: self.find_among(Nodes::Trusted),
            }));
        }
        version
    }

    fn find_among(&self, nodes: Nodes) -> ImageVersion {
        let Request {
            state,
            reported,
            container,
            service,
            resolve,
            deploying_node,
        } = *self;
        let image = &container.image;
        let version = |on_nodes: &ImageRef, origin| ImageVersion {
            given: image.clone(),
            on_nodes: on_nodes.clone(),
            origin,
            synonyms: BTreeSet::new(),
            warning: None,
            claim: None,
        };

        let current = self.current_image();
        let keeps_current = resolve == ResolveImage::Changed && current.is_some();
        let has_versions = image.repository_and_tag().is_some();
        if keeps_current || resolve == ResolveImage::Never || !has_versions {
            return version(current.unwrap_or(image), Origin::Fixed);
        }

        let mut candidates = Candidates::of(self);
        if nodes == Nodes::Trusted {
            candidates.retain_trusted();
        }

        let pinned = current.filter(|it| it.digest().is_some());
        if resolve == ResolveImage::Missing
            && !candidates.is_newest_built()
            && let Some((service, pinned)) = service.zip(pinned)
        {
            let replacement = deploying_node
                .and_then(|node| replacement_on(node, state, reported, &service.spec))
                .filter(|it| candidates.all.contains(it));

            match replacement {
                Some(replacement) => candidates.make_newest(replacement),
                None => return version(pinned, Origin::Fixed),
            }
        }

        let newest = candidates.all.last();
        let origin = match container.missing_image_source() {
            None | Some(ImageShare::Only) => Origin::Fixed,
            Some(_) if container.always_pulls() => Origin::Registry,
            Some(_) if resolve == ResolveImage::Missing => candidates.origin_without_pull(state),
            Some(ImageShare::Prefer | ImageShare::Never) => candidates.origin(),
        };

        // Tasks must not go back to an earlier version only because a registry does not respond, or
        // the node with the tag is down.
        let is_outdated =
            |it: &&NodeImage| it.is_copy && (had(service, it) || origin == Origin::Registry);
        if let Some(pinned) = pinned
            && newest.is_none_or(is_outdated)
        {
            return version(pinned, origin);
        }
        if let Some(common) = candidates.with_common_digest(current.and_then(ImageRef::digest)) {
            return ImageVersion {
                synonyms: candidates.synonyms(state, pinned.filter(|it| **it == common)),
                ..version(&common, origin)
            };
        }

        let consequence = match pinned {
            Some(_) => "the service keeps its version",
            None => "later versions with this tag are not rolled out",
        };
        let mut warning = None;
        if newest.is_some() {
            warning = Some(format!(
                "{image} has versions for several platforms, but not from the same build, so \
                 {consequence}: use `skep image build` for all platforms"
            ));
        }
        ImageVersion {
            warning,
            ..version(pinned.unwrap_or(image), origin)
        }
    }

    /// Returns the image of the service, if it has the same name and tag.
    fn current_image(&self) -> Option<&'a ImageRef> {
        let current = &self.service?.spec.task.container.image;
        (current.without_digest()?.full() == self.container.image.full()).then_some(current)
    }

    /// Whether the service got its image from this repository of a registry, or a trusted node may
    /// have pulled the tag. Workers have no say: one could delete the image that it has pulled.
    fn is_from_registry(&self) -> bool {
        let was_in_registry = self
            .service
            .is_some_and(|it| stays_with_registry(it, &self.container.image));

        // The containerd store doesn't say whether an image was pulled or built.
        let may_be_pulled = |image: &NodeImage| {
            let is_unknown = image.unconfirmed_digest.is_some() && image.built_from.is_empty();
            is_unknown || image.can_be_pulled_as(&self.container.image)
        };

        let mut sources = self.sources();
        was_in_registry || sources.any(|(node, it)| self.is_trusted(node, it) && may_be_pulled(it))
    }

    /// Returns a worker and its image, if no trusted node has the `chosen` one.
    fn claim_on(
        &self,
        chosen: &ImageRef,
        candidates: &Candidates<'_>,
    ) -> Option<(&'a Node, &'a NodeImage)> {
        if chosen.digest().is_some() && candidates.trusted.iter().any(|it| it.is(chosen)) {
            return None;
        }

        let mut sources = self.sources();
        sources.find(|(node, image)| image.is(chosen) && !self.is_trusted(node, image))
    }

    /// A copy is only as trustworthy as its sender, unless a registry has confirmed it.
    fn is_trusted(&self, node: &Node, image: &NodeImage) -> bool {
        let is_trusted_node =
            node.spec.role == Role::Manager || Some(node.id) == self.deploying_node;
        is_trusted_node && (!image.is_copy || image.is_in_registry())
    }

    /// Returns the nodes that have the tag, with their images.
    fn sources(&self) -> impl Iterator<Item = (&'a Node, &'a NodeImage)> + use<'a> {
        let nodes = self.state.nodes().map(|it| &**it);
        self.reported.image_sources(nodes, &self.container.image)
    }
}

/// Returns the version that a user has pulled or tagged on a node to replace the `current` one.
///
/// A node keeps the tag on an old version while the service gets newer ones. So an older version
/// counts only if the tag has moved to it since the service got its image.
fn replacement_on<'a>(
    node: NodeId,
    state: &'a State,
    reported: &'a ReportedState,
    current: &ServiceSpec,
) -> Option<&'a NodeImage> {
    let pinned = &current.task.container.image;
    let tagged = reported.image_on(node, &pinned.without_digest()?)?;

    // There is one version for each platform.
    let sources = reported.image_sources(state.nodes().map(|it| &**it), pinned);
    let in_use: Vec<&NodeImage> = sources.map(|(_, image)| image).collect();
    if tagged.is_copy || in_use.iter().any(|it| it.version == tagged.version) {
        return None;
    }

    let created = in_use.iter().map(|it| it.created).max();
    let is_newer = created.is_some_and(|it| tagged.created > it);
    let has_moved = current.local_tag.as_ref().is_some_and(|before| {
        before.node == node && before.version.as_ref() != Some(&tagged.version)
    });

    (is_newer || has_moved).then_some(tagged)
}

/// The platforms of the nodes that take tasks.
fn active_platforms(state: &State) -> BTreeSet<Platform> {
    state
        .nodes()
        .filter(|it| it.spec.availability == Availability::Active)
        .map(|it| it.description.platform.normalized())
        .collect()
}

/// Whether an earlier version of the service has used the image.
fn had(service: Option<&Service>, image: &NodeImage) -> bool {
    let mut history = service.iter().flat_map(|it| &it.history);
    history.any(|it| image.is(&it.spec.task.container.image))
}

/// What the nodes have under a tag.
struct Candidates<'a> {
    tag: &'a ImageRef,
    /// One for each node, the newest last.
    all: Vec<&'a NodeImage>,
    /// Those of them that don't rest on a worker's word.
    trusted: Vec<&'a NodeImage>,
}

impl<'a> Candidates<'a> {
    fn of(request: &Request<'a>) -> Candidates<'a> {
        let Request {
            state,
            container,
            service,
            ..
        } = *request;

        let mut all = Vec::new();
        let mut trusted = Vec::new();
        for (node, image) in request.sources() {
            all.push(image);
            if request.is_trusted(node, image) {
                trusted.push(image);
            }
        }

        all.retain(|it| {
            container
                .platform
                .as_ref()
                .is_none_or(|own| own.runs(&it.platform))
        });
        all.retain(|it| !container.always_pulls() || it.is_in_registry());

        // Builds leave out platforms without an active node, so their images may be old.
        let platforms = active_platforms(state);
        let is_needed = |image: &&NodeImage| platforms.contains(&image.platform.normalized());
        if all.iter().any(is_needed) {
            all.retain(is_needed);
        }

        // Some tools give all images the same time: then a version that the service never had is
        // newer.
        all.sort_by_key(|it| {
            let is_current = service.is_some_and(|own| it.is(&own.spec.task.container.image));
            (
                it.chosen_at(),
                !it.is_copy,
                !is_current && !had(service, it),
                is_current,
            )
        });

        let tag = &container.image;
        Candidates { tag, all, trusted }
    }

    fn retain_trusted(&mut self) {
        self.all.retain(|it| self.trusted.contains(it));
    }

    /// Returns the digests that the image may have in the registry.
    fn registry_digests(&self, image: &NodeImage) -> BTreeSet<String> {
        let (repository, _) = self.tag.repository_and_tag().unwrap_or_default();
        let digests = image
            .digests(repository)
            .chain(image.unconfirmed_digest.as_deref());

        let of_registry = digests.filter(|it| image.is_from_registry(it));
        of_registry.map(str::to_owned).collect()
    }

    /// Where the newest version comes from.
    fn origin(&self) -> Origin {
        let Some(newest) = self.all.last() else {
            return Origin::Registry;
        };

        let (repository, _) = self.tag.repository_and_tag().unwrap_or_default();
        if self
            .equal_to(newest)
            .any(|it| it.is_in_repository(repository))
        {
            return Origin::Registry;
        }

        let digest = newest.unconfirmed_digest.as_ref();
        digest
            .and_then(|it| self.tag.with_digest(it))
            .map_or(Origin::Node, Origin::Unconfirmed)
    }

    /// Whether the newest version is certainly from no registry.
    fn is_newest_built(&self) -> bool {
        let is_built_by_skep = self.all.last().is_some_and(|it| !it.built_from.is_empty());
        is_built_by_skep || self.origin() == Origin::Node
    }

    /// Makes this the version that counts. What other nodes have under the tag does not, because
    /// they can pull or copy this one.
    fn make_newest(&mut self, image: &'a NodeImage) {
        self.all.retain(|it| it.version == image.version);
        self.all.push(image);
    }

    /// What to ask the registry if it must not change the version.
    fn origin_without_pull(&self, state: &State) -> Origin {
        let is_missing = self.with_common_digest(None).is_none();
        match self.origin() {
            _ if self.is_newest_built() => Origin::Fixed,
            Origin::Registry if is_missing => Origin::Registry,
            Origin::Unconfirmed(image) if active_platforms(state).len() > 1 => {
                Origin::FixedOrPullable(image)
            }
            Origin::Fixed
            | Origin::Registry
            | Origin::Node
            | Origin::Unconfirmed(_)
            | Origin::FixedOrPullable(_) => Origin::Fixed,
        }
    }

    /// Returns the digests that the containerd store lists for the version in use. With several
    /// platforms they are better than skep's own, so they don't count as the same.
    fn synonyms(&self, state: &State, pinned: Option<&ImageRef>) -> BTreeSet<String> {
        let Some(pinned) = pinned.filter(|_| active_platforms(state).len() <= 1) else {
            return BTreeSet::new();
        };

        let in_use = self.all.iter().filter(|it| it.is(pinned));
        in_use
            .filter_map(|it| it.unconfirmed_digest.clone())
            .collect()
    }

    /// The same version on all nodes. It can have other digests on each of them.
    fn equal_to(&self, image: &NodeImage) -> impl Iterator<Item = &'a NodeImage> {
        self.all
            .iter()
            .copied()
            .filter(|it| it.version == image.version)
    }

    /// The tag with a digest that the newest versions for all platforms have in common.
    fn with_common_digest(&self, current: Option<&str>) -> Option<ImageRef> {
        let (repository, _) = self.tag.repository_and_tag()?;
        let newest: BTreeMap<Platform, &NodeImage> = self
            .all
            .iter()
            .map(|it| (it.platform.normalized(), *it))
            .collect();
        let digests = newest.values().map(|image| {
            self.equal_to(image)
                .flat_map(|it| it.digests(repository))
                .collect::<BTreeSet<&str>>()
        });
        let mut common = digests.reduce(|one, other| &one & &other)?;

        // A registry's digest that only workers have could not be copied without that registry.
        common.retain(|digest| {
            let has_it = |it: &&NodeImage| it.digests(repository).any(|own| own == *digest);
            let needs_registry = newest.values().all(|it| it.is_from_registry(digest));
            !needs_registry || Some(*digest) == current || self.trusted.iter().any(has_it)
        });

        // Another digest than the current one would restart the tasks. The version exists in no
        // registry, so it is the last choice.
        let version = &self.all.last()?.version;
        let best = common
            .into_iter()
            .min_by_key(|it| (Some(*it) != current, it == version))?;
        self.tag.with_digest(best)
    }
}

/// The node that asks registries: the manager with the fewest tasks. Managers store the logins.
pub fn registry_client(state: &State) -> Option<NodeId> {
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let up = managers.filter(|it| !it.status.state.is_down());
    up.min_by_key(|it| (state.load(it.id).tasks, it.id))
        .map(|it| it.id)
}
