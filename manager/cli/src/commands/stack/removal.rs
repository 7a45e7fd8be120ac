//! Waits until all tasks of removed stacks have stopped.

use crate::commands::progress::{POLL_INTERVAL, Verbosity};
use crate::error::CliError;
use crate::target::Target;
use crate::terminal::out;
use crate::views::{ServiceView, convert_all};
use common::{ServiceId, status::TaskView};
use proto::v1;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// Most tasks stop sooner, so that no progress is printed.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);

pub(super) async fn wait(
    target: &Target,
    removed: &[ServiceView],
    verbosity: Verbosity,
    limit: Option<Duration>,
) -> Result<(), CliError> {
    // By ID, since new services may have been created with the same names.
    let removed: BTreeSet<ServiceId> = removed.iter().map(|it| it.service.id).collect();
    let mut client = target.control().await?;
    let (started, mut printed) = (Instant::now(), Vec::new());
    loop {
        let answer = client
            .list_tasks(v1::ListTasksRequest::default())
            .await?
            .into_inner();
        let left = left(&removed, &convert_all(answer.tasks)?);
        if left.is_empty() {
            return Ok(());
        }
        if limit.is_some_and(|it| started.elapsed() >= it) {
            return Err(CliError::Failed(format!(
                "timed out; the removal continues in the background: still stopping {}",
                left.join(", ")
            )));
        }
        let is_late = started.elapsed() >= PROGRESS_DELAY;
        if verbosity == Verbosity::Progress && printed != left && is_late {
            let tasks = if left.len() == 1 { "task" } else { "tasks" };
            let names = left.join(", ");
            out::line(&format!(
                "Waiting for {} {tasks} to stop: {names}",
                left.len()
            ))?;
            printed = left;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The tasks that are still stopping. A node that is down cannot report that its tasks have
/// stopped.
fn left(removed: &BTreeSet<ServiceId>, tasks: &[TaskView]) -> Vec<String> {
    let is_left = |it: &&TaskView| {
        removed.contains(&it.service) && !it.state.is_terminal() && !it.node_is_down
    };
    tasks.iter().filter(is_left).map(TaskView::name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::task;
    use common::task::TaskState;

    #[test]
    fn waits_only_for_running_tasks_of_removed_services() {
        let mut tasks = [
            task(1, 1, TaskState::Running, 0),
            task(2, 2, TaskState::Shutdown, 0),
            task(3, 3, TaskState::Running, 0),
            task(4, 4, TaskState::Running, 0),
        ];
        tasks[2].node_is_down = true;
        let removed = BTreeSet::from([tasks[0].service]);
        tasks[3].service = ServiceId(tasks[0].service.0 + 1);
        assert_eq!(left(&removed, &tasks), ["web.1"]);
    }
}
