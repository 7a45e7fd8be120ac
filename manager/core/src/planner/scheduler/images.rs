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
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The back-off after a failure that may be temporary. Each failure doubles it, up to the maximum.
const BACKOFF_FIRST: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// A failure that may be temporary fails an update only after so many attempts on a node.
const UPDATE_ATTEMPTS: u32 = 3;

/// Derives the image view of each node from the service's tasks and the nodes' reports. No other
/// state is kept.
pub(crate) fn annotate(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    let attempts = Attempts::of(draft, group);
    let holders = draft.reported.nodes_with(&group.spec.container.image);
    let sharing = LazyCell::new(|| Sharing::new(draft, &group.spec.container));

    for candidate in candidates {
        // With the pull policy `always`, a node that has the image can still fail to get it.
        let has_failed_to_pull =
            group.spec.container.always_pulls() && attempts.rejected.contains_key(&candidate.node);

        candidate.image = if holders.binary_search(&candidate.node).is_ok() && !has_failed_to_pull {
            ImageView {
                is_available: true,
                ..ImageView::default()
            }
        } else {
            view_without_report(draft, candidate.node, &attempts, &sharing)
        };
    }
}

/// What the tasks of a service show about its image.
#[derive(Default)]
struct Attempts<'a> {
    /// The tasks that have failed to get the image, by node.
    rejected: BTreeMap<NodeId, Vec<&'a Task>>,
    /// The nodes with a task that is about to run.
    starting: BTreeSet<NodeId>,
    /// A running task proves that its node has the image, even before the node reports it.
    running: BTreeSet<NodeId>,
}

impl<'a> Attempts<'a> {
    fn of(draft: &'a Draft<'_>, group: TaskGroup<'_>) -> Attempts<'a> {
        let image = &group.spec.container.image;
        // Most tasks have the same template, so the image comparison is rarely needed.
        let is_of_image = |task: &&Task| {
            task.template == group.template
                || draft
                    .spec(task)
                    .is_some_and(|it| it.container.image == *image)
        };

        // After a user's update or login, the registry may provide the image.
        let updated_at = group.service.update.as_ref().map(|it| it.started.at);
        let logged_in_at = draft.state.login(&image.registry()).map(|it| it.since.at);
        let is_obsolete = |task: &Task| Some(task.created.at) < updated_at.max(logged_in_at);

        let mut attempts = Attempts::default();
        for task in draft.tasks_of(group.service.id).filter(is_of_image) {
            let Some(node) = task.placement.node() else {
                continue;
            };
            let state = task.status.state;

            if is_image_rejection(task) && !is_obsolete(task) {
                attempts.rejected.entry(node).or_default().push(task);
            } else if state == TaskState::Running {
                attempts.running.insert(node);
            } else if state < TaskState::Running && task.desired <= DesiredState::Running {
                attempts.starting.insert(node);
            }
        }
        attempts
    }
}

/// Returns the view of a node that has not reported the image.
fn view_without_report(
    draft: &Draft<'_>,
    node: NodeId,
    attempts: &Attempts<'_>,
    sharing: &Sharing<'_>,
) -> ImageView {
    let may_have_it = !draft.reported.has_reported_images(node) || attempts.running.contains(&node);
    let can_copy = sharing.can_copy(node);
    let has_any_node_failed = !attempts.rejected.is_empty();
    let missing_platform = if may_have_it {
        None
    } else {
        sharing.missing_platform(node)
    };

    let rejected_here = attempts.rejected.get(&node);
    let mut refusal = rejected_here.and_then(|it| refusal(it, draft.now.at, can_copy));
    if let Some(platform) = missing_platform
        && (sharing.is_only_source() || is_final(refusal.as_ref()))
    {
        refusal = Some(Refusal::ImageForOtherPlatform(platform.clone()));
    }

    // If a possible copy did not count, all but one task for each node would go to the nodes that
    // have the image.
    let is_available = may_have_it || (can_copy && !has_any_node_failed);
    ImageView {
        is_available,
        is_being_pulled: !is_available && attempts.starting.contains(&node),
        is_last_choice: has_any_node_failed
            || (missing_platform.is_some() && !sharing.is_in_registry()),
        refusal,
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

    /// Whether a node can send a suitable image. None can if the spec forbids copies.
    fn has_source(&self, is_suitable: impl Fn(&NodeImage) -> bool) -> bool {
        let Some(first) = self.first_source else {
            return false;
        };
        if is_suitable(first) {
            return true;
        }

        let all = self.all_sources.get_or_init(|| self.sources().collect());
        all.iter().any(|it| is_suitable(it))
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
        if self.first_source.is_none() || self.can_copy(node) {
            return None;
        }
        self.platform(node)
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

/// Returns the refusal of a node that has `rejected` tasks, unless its back-off has ended.
fn refusal(rejected: &[&Task], now: Timestamp, can_copy: bool) -> Option<Refusal> {
    let deciding = rejected.iter().max_by_key(|it| priority(it, can_copy))?;
    let backoff = match tries(deciding) {
        Some(tries) => doubled(BACKOFF_FIRST, BACKOFF_MAX, tries.saturating_sub(1)),
        None if can_copy => BACKOFF_FIRST,
        None => return Some(Refusal::ImageMissing { until: None }),
    };

    let until = deciding.status.since.at + backoff;
    (now < until).then_some(Refusal::ImageMissing { until: Some(until) })
}

/// Whether a node had a failure that may be temporary, and will soon try to get the image again.
pub(crate) fn is_retried_soon(draft: &Draft<'_>, waiting: &Task) -> bool {
    let of_template = draft
        .tasks_of(waiting.service)
        .filter(|it| it.template == waiting.template);
    let has_attempts_left = |task: &&Task| tries(task).is_some_and(|it| it < UPDATE_ATTEMPTS);
    of_template
        .filter(has_attempts_left)
        .any(|it| excludes_node(draft, it))
}

/// Whether the scheduler avoids the node because of this task, so its record must be kept.
pub(crate) fn excludes_node(draft: &Draft<'_>, task: &Task) -> bool {
    let Some(node) = task.placement.node() else {
        return false;
    };
    let Some(spec) = draft.spec(task) else {
        return false;
    };
    let needs_no_pull = !spec.container.always_pulls()
        && draft.reported.has_image(node, &spec.container.image) == Some(true);
    if !is_image_rejection(task) || draft.node(node).is_none() || needs_no_pull {
        return false;
    }

    let can_copy = Sharing::new(draft, &spec.container).can_copy(node);
    let rejected = rejections(draft.state, task, draft.tasks_of(task.service));
    let deciding = rejected.max_by_key(|it| priority(it, can_copy));
    deciding.is_some_and(|it| it.id == task.id)
}
