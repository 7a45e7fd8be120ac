//! When a command stops waiting for a service that doesn't start.
//!
//! An update that fails is paused, and that ends the wait. A new or restarted service has no
//! update, and the leader keeps retrying it. So the verdict here is only for the waiting client: no
//! decision of the cluster depends on it.

use super::operations::progress_of_service;
use super::service::shown_tasks;
use super::task::{KEEPS_COMPLETING, keeps_completing, task as task_view};
use super::{ClusterView, Goal};
use crate::planner::pending_reason::PendingReason;
use crate::planner::{crash_loop, rolling_update};
use common::service::Service;
use common::status::{Progress, ServiceStatus};
use common::task::Task;

/// Like [`super::service`], but a service that fails to start counts as failed.
pub fn awaited(view: ClusterView<'_>, service: &Service, goal: Goal) -> ServiceStatus {
    let mut status = super::service(view, service, goal);

    let is_updating = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_under_way());
    let is_starting = matches!(status.progress, Progress::Progressing { .. })
        && goal != Goal::Spec
        && !is_updating
        && !service.stop.is_stopped;

    if is_starting && let Some(cause) = failure_to_start(view, service) {
        let name = &service.spec.name;
        status.progress = Progress::Failed {
            reason: format!("failed to start ({cause}). skep keeps trying, see `skep why {name}`"),
            exit_code: None,
        };
    }
    status
}

fn failure_to_start(view: ClusterView<'_>, service: &Service) -> Option<String> {
    // A single crash proves nothing: many applications exit until their database is ready.
    if let Some(last) = crash_loop::last_failure(view.state, service, view.now.at) {
        let failure = last.status.failure.as_ref();
        return Some(failure.map_or("its nodes keep failing".to_owned(), ToString::to_string));
    }

    let mut tasks = shown_tasks(view, service).into_iter();
    tasks.find_map(|(task, _)| obstacle(view, service, task))
}

fn obstacle(view: ClusterView<'_>, service: &Service, task: &Task) -> Option<String> {
    if keeps_completing(view, task) {
        return Some(KEEPS_COMPLETING.to_owned());
    }

    let why = view.waiting.get(&task.id)?;
    if view.with_draft(|draft| rolling_update::is_image_unavailable(draft, task, why)) {
        let image = service.spec.task.container.image.as_given();
        return Some(format!("no node has the image {image} or can pull it"));
    }

    let waited = view.now.at.since(progress_of_service(view, service));
    let is_overdue = matches!(why, PendingReason::NoSuitableNode { .. })
        && waited > service.spec.update.progress_deadline;
    is_overdue.then(|| task_view(view, task).remark)
}
