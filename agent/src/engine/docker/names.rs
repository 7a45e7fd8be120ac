//! Passes a `container_name` from one container to the next.
//!
//! The next task of a service is created while the previous one runs, and that one stays for its
//! logs. So each container is created with its task's name, and takes the given one when it starts.

use super::convert::{CONTAINER_NAME_LABEL, TASK_NAME_LABEL, task_of};
use super::error::shortened;
use super::{allow_missing, health_checks};
use agent_core::container::OperationFailure;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse as Container;
use bollard::query_parameters::{ListContainersOptionsBuilder, RenameContainerOptionsBuilder};
use std::collections::HashMap;

/// Why a container cannot get its name now.
#[derive(Debug, thiserror::Error)]
pub(super) enum NameError {
    #[error("another task still runs under the container name {0}")]
    HeldByTask(String),
    #[error(
        "a container outside the cluster is named {0}: remove it, or run `docker rename {0} {0}-old`"
    )]
    HeldByOther(String),
    #[error("cannot rename the container: {}", shortened(&.0.to_string()))]
    Engine(#[from] Error),
}

impl From<NameError> for OperationFailure {
    fn from(error: NameError) -> OperationFailure {
        let detail = error.to_string();
        OperationFailure::OtherContainer { detail }
    }
}

/// Gives the container of a task the name under which it runs.
pub(super) async fn name_task(client: &bollard::Docker, task: &Container) -> Result<(), NameError> {
    match (&task.id, label(task, CONTAINER_NAME_LABEL)) {
        (Some(id), Some(name)) if name != name_of(task) => give_name(client, id, name).await,
        (_, _) => Ok(()),
    }
}

/// Gives a container a name, which a task that has ended must give up. It can be repeated.
pub(super) async fn give_name(
    client: &bollard::Docker,
    id: &str,
    name: &str,
) -> Result<(), NameError> {
    if let Some(holder) = holder_of(client, name).await? {
        let holder_id = holder.id.as_deref().unwrap_or_default();
        if holder_id == id {
            return Ok(());
        }

        let Some(task_name) = task_name_of(&holder) else {
            return Err(NameError::HeldByOther(name.to_owned()));
        };
        if holder.state.as_ref().and_then(|it| it.running) == Some(true) {
            return Err(NameError::HeldByTask(name.to_owned()));
        }
        allow_missing(rename(client, holder_id, task_name).await)?;
    }

    Ok(rename(client, id, name).await?)
}

/// An inspection by name would also find a container whose ID begins with a name such as `db`.
async fn holder_of(client: &bollard::Docker, name: &str) -> Result<Option<Container>, Error> {
    let filters = HashMap::from([("name", vec![format!("^/{}$", name.replace('.', r"\."))])]);
    let options = ListContainersOptionsBuilder::new()
        .all(true)
        .filters(&filters);

    let listed = Box::pin(client.list_containers(Some(options.build()))).await?;
    match listed.into_iter().find_map(|it| it.id) {
        Some(id) => Box::pin(health_checks::inspect(client, &id))
            .await
            .map(Some),
        None => Ok(None),
    }
}

async fn rename(client: &bollard::Docker, id: &str, name: &str) -> Result<(), Error> {
    let options = RenameContainerOptionsBuilder::new().name(name).build();
    Box::pin(client.rename_container(id, options)).await
}

fn task_name_of(container: &Container) -> Option<&str> {
    let labels = container.config.as_ref()?.labels.as_ref()?;
    task_of(labels, [name_of(container)].into_iter())?;
    label(container, TASK_NAME_LABEL)
}

fn name_of(container: &Container) -> &str {
    container
        .name
        .as_deref()
        .unwrap_or_default()
        .trim_prefix('/')
}

fn label<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    let labels = container.config.as_ref()?.labels.as_ref()?;
    labels.get(name).map(String::as_str)
}
