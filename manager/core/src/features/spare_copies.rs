//! Decides which node copies an image that only one node has. So services can still start after
//! that node was lost.

use crate::planner::reported_state::ReportedState;
use crate::state::{State, volume_groups};
use common::container::ImageShare;
use common::image::platform::Platform;
use common::image::{ImageRef, NodeImage};
use common::node::Node;
use common::service::Service;
use common::task::TaskState;
use common::time::backoff::doubled;
use common::{NodeId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A spare copy waits at most so long for a deployment, whose nodes copy the image themselves.
const DEPLOYMENT_TIME: Duration = Duration::from_secs(30);
/// The node of a running task has reported its image after this time.
const REPORT_TIME: Duration = Duration::from_secs(2);
/// A node that is down may only be restarting, so its images still count for this time.
const RESTART_TIME: Duration = Duration::from_secs(300);
/// The first and the longest pause before a node is asked for the same copy again.
const BACKOFF_FIRST: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(3_600);

/// A spare copy to make of an image that only one node has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageCopy {
    /// The node that must copy the image.
    pub node: NodeId,
    pub image: ImageRef,
    pub platform: Platform,
}

impl ImageCopy {
    /// Whether the registry gets a say, as when a task needs the image. Without a digest, any
    /// worker could otherwise put its own image under this tag on the other nodes.
    pub fn may_pull(&self, state: &State) -> bool {
        let containers = state.active_services().map(|it| &it.spec.task.container);
        let mut users = containers.filter(|it| it.image.full() == self.image.full());

        self.image.digest().is_none()
            && users.all(|it| {
                it.missing_image_source()
                    .is_some_and(|it| it != ImageShare::Only)
            })
    }

    /// Returns `None` if the node has the image, or if no node can send it.
    pub(super) fn for_service(
        state: &State,
        reported: &ReportedState,
        service: &Service,
        node: NodeId,
    ) -> Option<ImageCopy> {
        let container = &service.spec.task.container;
        let platform = reported.copyable_platform(state, container, node)?;
        Some(ImageCopy {
            node,
            image: container.image.clone(),
            platform: platform.clone(),
        })
    }

    /// Returns the images that nodes lack to run the tasks of the volumes that they are copying.
    pub(super) fn for_replications(state: &State, reported: &ReportedState) -> Vec<ImageCopy> {
        if state.standbys().next().is_none() && state.volume_operations().next().is_none() {
            return Vec::new();
        }

        let mut copies = Vec::new();
        for group in volume_groups::groups(state) {
            let standbys = group.standbys(state).map(|it| it.node);
            let targets = standbys.chain(group.operation(state).map(|it| it.target));

            for target in targets.filter(|it| state.is_up(*it)) {
                let services = group.services.iter().filter_map(|it| state.service(*it));
                copies.extend(
                    services.filter_map(|it| ImageCopy::for_service(state, reported, it, target)),
                );
            }
        }
        copies
    }
}

/// The latest attempts, by node and full name of the image.
#[derive(Debug, Clone, Default)]
pub struct SpareCopies(BTreeMap<(NodeId, String), Attempts>);

#[derive(Debug, Clone, Copy, Default)]
struct Attempts {
    count: u32,
    latest: Timestamp,
}

impl SpareCopies {
    /// Returns the next copy, and records it as an attempt. If it succeeds, the node reports the
    /// image. Call it only when the previous copy has ended.
    pub fn next(
        &mut self,
        state: &State,
        reported: &ReportedState,
        now: Timestamp,
    ) -> Option<ImageCopy> {
        self.0
            .retain(|_, it| now.since(it.latest) < 2 * BACKOFF_MAX);

        // A standby is of little use if its image was only on the primary.
        let mut for_standbys = ImageCopy::for_replications(state, reported).into_iter();
        let copy = for_standbys
            .find(|it| self.may_try(it.node, &it.image, now))
            .or_else(|| self.copy_of_any_service(state, reported, now))?;

        // This check comes last, because it reads all tasks.
        if is_task_waiting(state, reported) {
            return None;
        }

        let attempts = self
            .0
            .entry((copy.node, copy.image.full().to_owned()))
            .or_default();
        attempts.count += 1;
        attempts.latest = now;
        Some(copy)
    }

    fn copy_of_any_service(
        &self,
        state: &State,
        reported: &ReportedState,
        now: Timestamp,
    ) -> Option<ImageCopy> {
        let mut checked = BTreeSet::new();
        state.active_services().find_map(|service| {
            let container = &service.spec.task.container;
            let is_due = container.image_share != ImageShare::Never
                && (now.since(service.updated.at) >= DEPLOYMENT_TIME
                    || is_deployed(state, service, now))
                && checked.insert(container.image.full());
            if !is_due {
                return None;
            }
            self.copy_of(&container.image, state, reported, now)
        })
    }

    /// Returns a copy if only one node has a version of the image, and it cannot be pulled again.
    fn copy_of(
        &self,
        image: &ImageRef,
        state: &State,
        reported: &ReportedState,
        now: Timestamp,
    ) -> Option<ImageCopy> {
        let has_image = |it: &Node| reported.has_image(it.id, image) == Some(true);
        let may_return =
            |it: &Node| it.status.state.is_down() && now.since(it.status.since.at) < RESTART_TIME;
        let sources = reported.image_sources(state.nodes().map(|it| &**it), image);
        let sources: Vec<&NodeImage> = sources.map(|(_, it)| it).collect();
        if sources.iter().any(|it| it.can_be_pulled_as(image))
            || state.nodes().any(|it| may_return(it) && has_image(it))
        {
            return None;
        }

        // There may be one version for each platform.
        let is_only = |it: &&&NodeImage| {
            sources
                .iter()
                .filter(|other| other.version == it.version)
                .nth(1)
                .is_none()
        };

        sources.iter().filter(is_only).find_map(|it| {
            let is_suitable = |node: &Node| !has_image(node) && self.may_try(node.id, image, now);
            let node = state.least_busy_node(&it.platform, is_suitable)?;
            Some(ImageCopy {
                node,
                image: image.clone(),
                platform: it.platform.clone(),
            })
        })
    }

    fn may_try(&self, node: NodeId, image: &ImageRef, now: Timestamp) -> bool {
        let Some(attempts) = self.0.get(&(node, image.full().to_owned())) else {
            return true;
        };

        let pause = doubled(BACKOFF_FIRST, BACKOFF_MAX, attempts.count.saturating_sub(1));
        now.since(attempts.latest) >= pause
    }
}

/// Returns whether all live tasks have the current spec, and their nodes have had the time to
/// report the image.
fn is_deployed(state: &State, service: &Service, now: Timestamp) -> bool {
    let mut tasks = state
        .tasks_of(service.id)
        .filter(|it| it.is_live())
        .peekable();
    tasks.peek().is_some()
        && tasks.all(|it| {
            it.template == service.template && it.ran.is_some_and(|at| now.since(at) >= REPORT_TIME)
        })
}

/// Returns whether a task waits for its image. Its copy is more important than a spare one.
fn is_task_waiting(state: &State, reported: &ReportedState) -> bool {
    state
        .tasks()
        .filter(|it| it.is_live() && it.status.state < TaskState::Running)
        .any(|task| {
            let node = task.placement.node().filter(|it| state.is_up(*it));
            node.zip(state.task_spec(task)).is_some_and(|(node, spec)| {
                reported.has_image(node, &spec.container.image) == Some(false)
            })
        })
}
