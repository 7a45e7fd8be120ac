//! Image availability: how the scheduler avoids nodes that cannot get a task's image.
//!
//! One task per node tries to get the image. If that fails, the node gets no more tasks with the
//! image until it reports the image, or a user updates the service or logs in to the registry. The
//! scheduler tries again after a backoff if the registry was unreachable, if a copy failed, or if
//! the node can copy the image from another node now.

use super::candidate::{Candidate, ImageView};
use super::task_group::TaskGroup;
use crate::planner::draft::Draft;
use crate::planner::image_history::{is_image_rejection, priority, rejections, tries};
use crate::planner::pending_reason::Refusal;
use common::container::{ContainerSpec, ImageShare};
use common::image::NodeImage;
use common::image::platform::Platform;
use common::task::{DesiredState, Task, TaskState};
use common::time::backoff::doubled;
use common::{NodeId, Timestamp};
use std::cell::{LazyCell, OnceCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// First and longest backoff after a failure that may be temporary. Each failure doubles it.
const BACKOFF_FIRST: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// A failure that may be temporary fails an update only after so many attempts on a node.
const UPDATE_ATTEMPTS: u32 = 3;

/// Derives the image view of each node from the service's tasks and the nodes' reports. No other
/// state is kept.
pub(crate) fn annotate(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    let sharing = LazyCell::new(|| Sharing::new(draft, &group.spec.container));
    let image = &group.spec.container.image;
    // Most tasks have the same template, so the image comparison is rarely needed.
    let is_of_image = |task: &&Task| {
        task.template == group.template
            || draft
                .spec(task)
                .is_some_and(|it| it.container.image == *image)
    };
    // A user's update or login makes earlier failures obsolete: the registry may provide the image.
    let update = group.service.update.as_ref().map(|it| it.started.at);
    let login = draft.state.login(&image.registry()).map(|it| it.since.at);
    let is_obsolete = |task: &Task| Some(task.created.at) < update.max(login);
    let mut rejected: BTreeMap<NodeId, Vec<&Task>> = BTreeMap::new();
    let mut is_being_pulled: BTreeMap<NodeId, bool> = BTreeMap::new();
    for task in draft.tasks_of(group.service.id).filter(is_of_image) {
        let Some(node) = task.placement.node() else {
            continue;
        };
        if is_image_rejection(task) && !is_obsolete(task) {
            rejected.entry(node).or_default().push(task);
        }
        // A running task proves that the image is there, even before the node reports it.
        let running = task.status.state == TaskState::Running;
        let under_way =
            task.status.state < TaskState::Running && task.desired <= DesiredState::Running;
        if running || under_way {
            let pulling = is_being_pulled.entry(node).or_insert(true);
            *pulling &= !running;
        }
    }
    let holders = draft.reported.nodes_with(image);
    for candidate in candidates.iter_mut() {
        if holders.binary_search(&candidate.node).is_ok() {
            candidate.image = ImageView {
                is_available: true,
                ..ImageView::default()
            };
            continue;
        }
        let pulling = is_being_pulled.get(&candidate.node).copied();
        let is_available =
            !draft.reported.has_reported_images(candidate.node) || pulling == Some(false);
        let can_copy = sharing.can_copy(candidate.node);
        let rejected_here = rejected.get(&candidate.node);
        let refusal = rejected_here.and_then(|it| refusal(it, draft.now.at, can_copy));
        let other_platform = sharing
            .missing_platform(candidate.node)
            .filter(|_| !is_available);
        // Otherwise, all but one task for each node would go to the nodes that have the image.
        let is_available = is_available || can_copy && rejected.is_empty();
        candidate.image = ImageView {
            is_available,
            is_being_pulled: !is_available && pulling == Some(true),
            is_last_choice: !rejected.is_empty()
                || other_platform.is_some() && !sharing.is_in_registry(),
            refusal: match other_platform {
                Some(platform) if sharing.is_only_source() || is_final(refusal.as_ref()) => {
                    Some(Refusal::ImageForOtherPlatform(platform.clone()))
                }
                Some(_) | None => refusal,
            },
        };
    }
}

/// Which nodes can copy the image of a service from other nodes.
struct Sharing<'a> {
    draft: &'a Draft<'a>,
    container: &'a ContainerSpec,
    /// Usually this one decides, and the other nodes need not be read.
    first_source: Option<&'a NodeImage>,
    all_sources: OnceCell<Vec<&'a NodeImage>>,
}

impl<'a> Sharing<'a> {
    fn new(draft: &'a Draft<'a>, container: &'a ContainerSpec) -> Sharing<'a> {
        let mut sharing = Sharing {
            draft,
            container,
            first_source: None,
            all_sources: OnceCell::new(),
        };
        sharing.first_source = match container.missing_image_source() {
            None | Some(ImageShare::Never) => None,
            Some(ImageShare::Prefer | ImageShare::Only) => sharing.sources().next(),
        };
        sharing
    }

    /// What nodes have under the image's name.
    fn sources(&self) -> impl Iterator<Item = &'a NodeImage> + use<'a> {
        let sources = self
            .draft
            .reported
            .image_sources(self.draft.nodes(), &self.container.image);
        sources.map(|(_, image)| image)
    }

    /// `false` if other nodes must not copy the image.
    fn has_source(&self, is_suitable: impl Fn(&NodeImage) -> bool) -> bool {
        let all = || {
            self.all_sources
                .get_or_init(|| self.sources().collect())
                .iter()
        };
        self.first_source
            .is_some_and(|first| is_suitable(first) || all().any(|it| is_suitable(it)))
    }

    /// The platform that the image must have on the node.
    fn platform(&self, node: NodeId) -> Option<&'a Platform> {
        let own = self.draft.node(node).map(|it| &it.description.platform);
        self.container.platform.as_ref().or(own)
    }

    fn can_copy(&self, node: NodeId) -> bool {
        let wanted = self.platform(node);
        wanted.is_some_and(|it| self.has_source(|source| it.runs(&source.platform)))
    }

    /// The node's platform, if nodes have the image only for other ones.
    fn missing_platform(&self, node: NodeId) -> Option<&'a Platform> {
        self.platform(node)
            .filter(|_| self.first_source.is_some() && !self.can_copy(node))
    }

    /// Whether a registry has the image, perhaps for more platforms. `false` is not certain:
    /// engines do not list the registry of an image that was copied.
    fn is_in_registry(&self) -> bool {
        self.has_source(NodeImage::is_in_registry)
    }

    fn is_only_source(&self) -> bool {
        self.container.missing_image_source() == Some(ImageShare::Only)
    }
}

fn is_final(refusal: Option<&Refusal>) -> bool {
    matches!(refusal, Some(Refusal::ImageMissing { until: None }))
}

fn refusal(rejected: &[&Task], now: Timestamp, can_copy: bool) -> Option<Refusal> {
    let deciding = rejected.iter().max_by_key(|it| priority(it, can_copy))?;
    let backoff = tries(deciding)
        .map(|it| doubled(BACKOFF_FIRST, BACKOFF_MAX, it.saturating_sub(1)))
        .or(can_copy.then_some(BACKOFF_FIRST));
    let until = backoff.map(|it| deciding.status.since.at + it);
    until
        .is_none_or(|at| now < at)
        .then_some(Refusal::ImageMissing { until })
}

/// Whether a node had a failure that may be temporary, and will soon try to get the image again.
pub(crate) fn is_retried_soon(draft: &Draft<'_>, waiting: &Task) -> bool {
    let of_template = draft
        .tasks_of(waiting.service)
        .filter(|it| it.template == waiting.template);
    let has_attempts_left = |it: &&Task| tries(it).is_some_and(|it| it < UPDATE_ATTEMPTS);
    of_template
        .filter(has_attempts_left)
        .any(|it| excludes_node(draft, it))
}

/// Whether the scheduler avoids the node because of this task, so its record must be kept.
pub(crate) fn excludes_node(draft: &Draft<'_>, task: &Task) -> bool {
    let (Some(node), Some(spec)) = (task.placement.node(), draft.spec(task)) else {
        return false;
    };
    if !is_image_rejection(task)
        || draft.node(node).is_none()
        || draft.reported.has_image(node, &spec.container.image) == Some(true)
    {
        return false;
    }
    let can_copy = Sharing::new(draft, &spec.container).can_copy(node);
    let rejected = rejections(draft.state, task, draft.tasks_of(task.service));
    let deciding = rejected.max_by_key(|it| priority(it, can_copy));
    deciding.is_some_and(|it| it.id == task.id)
}
