//! Finds the tasks that a user means with a name or an ID.

use crate::commands::short_names;
use crate::error::CliError;
use crate::render::tasks::sort_tasks;
use client::Client;
use common::TaskId;
use common::status::TaskView;
use common::task::{DesiredState, TaskState};

pub(super) const TASK_HELP: &str = "Task to use: SERVICE (any replica), SERVICE.NUMBER (such as web.2), \
    SERVICE.NODE, or a task ID";

/// A shorter prefix of an ID could be a mistyped name.
const ID_PREFIX_LENGTH_MIN: usize = 4;

/// Lists the tasks of services, or of all services. The newest task of each slot comes first.
pub(super) async fn list_tasks(
    client: &Client,
    services: &[String],
) -> Result<Vec<TaskView>, CliError> {
    let answer = client.silent().tasks(services).await?;
    Ok(sort_tasks(answer.value))
}

/// Returns the best of the tasks that [`find_tasks`] finds.
pub(super) async fn find_task(client: &Client, given: &str) -> Result<TaskId, CliError> {
    let tasks = find_tasks(client, given).await?;
    Ok(tasks[0].id)
}

/// Returns the tasks with a running container that the user means: at least one, the best first.
pub(super) async fn find_tasks(client: &Client, given: &str) -> Result<Vec<TaskView>, CliError> {
    let given = &short_names::expand(client, given).await?;
    let mut tasks = matching_tasks(client, given).await?;
    let service = tasks
        .first()
        .map_or(given, |it| &it.service_name)
        .to_owned();

    // A task that is not healthy yet has a container, and is often the one to look into.
    tasks.retain(|it| {
        matches!(it.state, TaskState::Starting | TaskState::Running) && !it.node_is_down
    });
    if tasks.is_empty() {
        return Err(CliError::Failed(format!(
            "{given} is not running: `skep why {service}` explains it"
        )));
    }

    tasks.sort_by_key(|task| {
        let is_stopping = task.desired != DesiredState::Running;
        let is_starting = task.state != TaskState::Running;
        (is_stopping, is_starting)
    });
    Ok(tasks)
}

/// Returns the tasks of the service with this name, or else the tasks with this name.
async fn matching_tasks(client: &Client, given: &str) -> Result<Vec<TaskView>, CliError> {
    let no_such_service = match list_tasks(client, &[given.to_owned()]).await {
        Err(error) if error.is_not_found() => error,
        result => return result,
    };

    let mut tasks = list_tasks(client, &[]).await?;
    tasks.retain(|it| is_named(it, given));
    if tasks.is_empty() {
        return Err(no_such_service);
    }
    Ok(tasks)
}

fn is_named(task: &TaskView, given: &str) -> bool {
    let on_node = format!("{}.{}", task.service_name, task.node_name);
    let is_id = given.len() >= ID_PREFIX_LENGTH_MIN && task.id.to_string().starts_with(given);

    given == task.name() || given == on_node || is_id
}
