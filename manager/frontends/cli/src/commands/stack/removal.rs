//! `skep down` and `skep stack rm`: remove stacks, and wait until all their tasks have stopped.

use super::compose_files::load;
use crate::commands::volume;
use crate::commands::waiting::WaitFlags;
use crate::error::CliError;
use crate::render::volumes;
use crate::terminal::out;
use crate::terminal::progress::Verbosity;
use client::{Client, POLL_INTERVAL};
use common::command::{Command, Risks};
use common::config::ConfigKind;
use common::service::ServiceSpec;
use common::service::hostname::INHERITED_HOSTNAME_LABEL;
use common::status::TaskView;
use common::status::volume::SnapshotView;
use common::status::volume::VolumeView;
use common::volume::anonymous;
use common::volume::snapshot::SnapshotKind;
use common::{Name, ServiceId};
use compose::model::{Owner, Project};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Most tasks stop sooner, so that no progress is printed.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);

/// As under Compose, it is no error if the stack is down already.
pub(super) async fn remove_if_deployed(
    client: &Client,
    stack: &Name,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    if client.stacks().await?.iter().all(|it| it.name != *stack) {
        out::note(&format!("{stack} is not deployed"));
        return Ok(());
    }
    remove(client, std::slice::from_ref(stack), waiting).await
}

pub(super) async fn remove_services(
    client: &Client,
    stack: &Name,
    names: &[Name],
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let mut services = client.stack_services(stack).await?;
    services.retain(|it| names.contains(&it.service.spec.name));
    let ids: BTreeSet<ServiceId> = services.iter().map(|it| it.service.id).collect();

    let command = Command::RemoveServices {
        services: ids.iter().map(ToString::to_string).collect(),
    };
    client.execute(&command, Risks::Refuse).await?;
    out::lines(names.iter().map(|it| format!("Removing service {it}")))?;

    if waiting.detach {
        return Ok(());
    }
    wait(&client.silent(), &ids, waiting).await
}

/// Removes the stack of the project, and then deletes its volumes. If the command is interrupted,
/// the data stays, and the user can repeat it.
pub(super) async fn remove_with_volumes(
    client: &Client,
    is_confirmed: bool,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let project = load(client, &[])?.project;
    let stack: Name = project.name.parse().expect("the loader has checked it");

    let mut services = client.services().await?.value;
    services.retain(|it| it.service.spec.stack.as_ref() == Some(&stack));
    let deployed = Vec::from_iter(services.iter().map(|it| it.service.spec.name.to_string()));

    let mut doomed = Vec::new();
    for volume in client.volumes(&[]).await? {
        if !is_of_project(&volume, &project, &deployed) {
            continue;
        }
        match volume.services.iter().find(|it| !deployed.contains(it)) {
            Some(other) => out::note(&format!("{} stays, because {other} uses it", volume.name)),
            None => doomed.push(volume),
        }
    }

    if !doomed.is_empty() {
        out::to_stderr(volumes::deletion(&doomed).as_bytes());
        out::confirm(is_confirmed)?;
    }
    remove_if_deployed(client, &stack, waiting).await?;

    volume::delete_confirmed(client, &doomed).await?;
    out::lines(
        doomed
            .iter()
            .map(|it| format!("Removing volume {}", it.name)),
    )
}

/// Whether the file declares the volume, or it is an anonymous one of the project's services. As
/// under Compose, external volumes and bind mounts are not the project's.
fn is_of_project(volume: &VolumeView, project: &Project, deployed: &[String]) -> bool {
    let mut owners = project.volumes.values().map(|it| &it.owner);
    if let Some(owner) = owners.find(|it| it.name() == volume.name) {
        return matches!(owner, Owner::Stack { .. });
    }

    // A takeover keeps the names that Docker has chosen.
    if anonymous::is_anonymous(&volume.name) {
        return volume.services.iter().any(|it| deployed.contains(it));
    }

    project.services.keys().any(|key| {
        let prefix = anonymous::name_prefix(&format!("{}_{key}", project.name));
        volume.name.starts_with(&prefix)
    })
}

pub(super) async fn remove(
    client: &Client,
    stacks: &[Name],
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    // These are IDs, since new services may be created with the same names.
    let mut services = BTreeSet::new();
    let mut specs = BTreeMap::new();
    let mut descriptions = Vec::new();
    for stack in stacks {
        for view in client.stack_services(stack).await? {
            services.insert(view.service.id);
            descriptions.push(format!("service {}", view.service.spec.name));
            specs.insert(view.service.spec.name.to_string(), view.service.spec);
        }
        descriptions.extend(describe_configs(client, stack).await?);
    }

    let mut volumes = client.volumes(&[]).await?;
    volumes.retain(|it| {
        it.services
            .iter()
            .any(|service| specs.contains_key(service))
    });

    let command = Command::RemoveStacks {
        stacks: stacks.iter().map(ToString::to_string).collect(),
    };
    client.execute(&command, Risks::Refuse).await?;
    out::lines(descriptions.iter().map(|it| format!("Removing {it}")))?;
    out::warnings(volumes.iter().filter_map(warning_for_moved_data));

    specs.retain(|name, _| volumes.iter().any(|it| it.services.contains(name)));
    out::warnings(specs.values().filter_map(warning_for_hostname));

    if waiting.detach {
        return Ok(());
    }
    wait(&client.silent(), &services, waiting).await
}

/// Once the stack is gone, Docker Compose would start without the data on a former primary.
fn warning_for_moved_data(volume: &VolumeView) -> Option<String> {
    let name = &volume.name;
    let primary = &volume.primary()?.node_name;
    let is_left_behind = |it: &SnapshotView| {
        it.kind == SnapshotKind::FormerPrimary.as_str() && it.node_name != *primary
    };

    volume.snapshots.iter().any(is_left_behind).then(|| {
        format!(
            "{name} has moved, and its current data is on {primary}. To use it with Docker Compose \
             on another node, first run `skep volume mv {name} NODE`"
        )
    })
}

/// The host name from a takeover is in no file, so it ends with the service.
fn warning_for_hostname(spec: &ServiceSpec) -> Option<String> {
    let hostname = spec.labels.get(INHERITED_HOSTNAME_LABEL)?;
    Some(format!(
        "{} will start with a new host name. If it stores its data under that name, as RabbitMQ \
         does, first add `hostname: \"{hostname}\"` to its Compose file",
        spec.name
    ))
}

/// Lists the configs and secrets of a stack, such as `secret db-password`. All versions of one have
/// the same name, which is listed once.
async fn describe_configs(client: &Client, stack: &Name) -> Result<Vec<String>, CliError> {
    let mut descriptions = Vec::new();
    for kind in [ConfigKind::Secret, ConfigKind::Config] {
        let mut configs = client.configs(kind).await?.value;
        configs.retain(|it| it.stack.as_ref() == Some(stack));

        let names: BTreeSet<Name> = configs.into_iter().map(|it| it.name).collect();
        descriptions.extend(names.iter().map(|it| format!("{kind} {it}")));
    }
    Ok(descriptions)
}

async fn wait(
    client: &Client,
    removed: &BTreeSet<ServiceId>,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let started = Instant::now();
    let mut printed = Vec::new();

    loop {
        let left = left(removed, &client.tasks(&[]).await?.value);
        if left.is_empty() {
            return Ok(());
        }

        let names = left.join(", ");
        if started.elapsed() >= waiting.limit() {
            return Err(CliError::Failed(format!(
                "timed out; the removal continues in the background: still stopping {names}"
            )));
        }

        let is_late = started.elapsed() >= PROGRESS_DELAY;
        if waiting.verbosity() == Verbosity::Progress && printed != left && is_late {
            let count = left.len();
            let tasks = if count == 1 { "task" } else { "tasks" };
            out::line(&format!("Waiting for {count} {tasks} to stop: {names}"))?;
            printed = left;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the tasks that are still stopping. A node that is down cannot report that its tasks have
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
