//! Kills the containers that [`agent_core::compose_duplicates`] finds, and reports that.
//!
//! Each moment with two writers can damage the data. So this is a task of its own, which neither
//! needs a leader nor waits for the other queries to the engine.

use super::compose_projects::{
    OF_COMPOSE_UP, PROJECT_LABEL, SERVICE_LABEL, is_running, with_policy,
};
use super::convert::{NODE_LABEL, SERVICE_NAME_LABEL, listed_container};
use super::volume_files::{name_of, writable_mounts};
use super::{Docker, allow_missing};
use crate::engine::EngineResult;
use agent_core::compose_duplicates::{ComposeContainer, TaskContainer};
use agent_core::container::ContainerId;
use bollard::errors::Error;
use bollard::models::ContainerSummary;
use bollard::query_parameters::KillContainerOptions;
use common::network::report::NetworkReport;
use common::service::STACK_LABEL;
use common::stack::compose_project::RESTART_NEVER;
use common::{NodeId, TaskId};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// The containers that were killed and still exist, with the tasks that they have duplicated.
type Killed = BTreeMap<String, TaskId>;

impl Docker {
    /// Looks for duplicates whenever `other_containers` is notified. That is repeated as long as
    /// other writers run, so a failed attempt is not the last.
    pub(crate) async fn kill_compose_duplicates(
        self,
        node: NodeId,
        other_containers: Arc<Notify>,
        report: watch::Sender<NetworkReport>,
    ) {
        let mut killed = Killed::new();

        loop {
            other_containers.notified().await;
            if let Err(error) = Box::pin(self.kill_duplicates(node, &mut killed)).await {
                tracing::warn!(%error, "cannot stop Docker Compose from writing to a task's data");
            }

            let tasks = killed.values().copied().collect();
            report.send_if_modified(|report| {
                let is_new = report.duplicated_tasks != tasks;
                report.duplicated_tasks = tasks;
                is_new
            });
        }
    }

    async fn kill_duplicates(&self, node: NodeId, killed: &mut Killed) -> EngineResult {
        let of_compose = self.containers_with(&[OF_COMPOSE_UP]).await?;
        killed.retain(|id, _| of_compose.iter().any(|it| it.id.as_ref() == Some(id)));

        let running = Vec::from_iter(of_compose.iter().filter_map(running_compose_container));
        if running.is_empty() {
            return Ok(());
        }

        let of_node = format!("{NODE_LABEL}={node}");
        let of_node = self.containers_with(&[&of_node]).await?;
        let tasks = Vec::from_iter(of_node.iter().filter_map(running_task_container));

        let mut kills = Vec::new();
        for container in &running {
            // The list shows a task as running for a moment after its exit, and on a full disk for
            // good. An inspection is exact.
            if let Some(task) = container.duplicated_task(&tasks)
                && self.process(&task.id).await.is_some()
            {
                kills.push(
                    async move { (container, task, self.kill_for_good(container, task).await) },
                );
            }
        }

        // One container that cannot be killed must not hide the others.
        let mut result = Ok(());
        for (container, task, outcome) in join_all(kills).await {
            if outcome.is_ok() {
                killed.insert(container.id.0.clone(), task.task);
            }
            result = result.and(outcome);
        }
        result
    }

    /// There is no grace period, because a database writes when it shuts down.
    async fn kill_for_good(
        &self,
        container: &ComposeContainer,
        task: &TaskContainer,
    ) -> EngineResult {
        let client = self.client().await?;
        let id = &container.id.0;
        tracing::warn!(
            container = %container.name,
            service = %task.service,
            "killing a container of Docker Compose that writes to the data of the same service, \
             and turning off its restart policy"
        );

        let kill = async {
            match client
                .kill_container(id, None::<KillContainerOptions>)
                .await
            {
                // It has just ended.
                Err(Error::DockerResponseServerError {
                    status_code: 409, ..
                }) => Ok(()),
                killed => allow_missing(killed),
            }
        };
        self.quickly(Box::pin(kill)).await?;

        // With the policy `always`, it would return at the next boot, before the task.
        let update = client.update_container(id, with_policy(RESTART_NEVER));
        self.quickly(Box::pin(async { allow_missing(update.await) }))
            .await
    }
}

fn running_compose_container(summary: &ContainerSummary) -> Option<ComposeContainer> {
    // A task inherits Compose's labels from an image that was committed from such a container.
    if !is_running(summary) || listed_container(summary).is_some() {
        return None;
    }

    let labels = summary.labels.as_ref()?;
    Some(ComposeContainer {
        id: ContainerId(summary.id.clone()?),
        name: name_of(summary).to_owned(),
        project: labels.get(PROJECT_LABEL)?.clone(),
        service: labels.get(SERVICE_LABEL)?.clone(),
        mounts: writable_mounts(summary),
    })
}

fn running_task_container(summary: &ContainerSummary) -> Option<TaskContainer> {
    if !is_running(summary) {
        return None;
    }

    let labels = summary.labels.as_ref()?;
    let listed = listed_container(summary)?;
    Some(TaskContainer {
        id: listed.id,
        task: listed.task,
        service: labels.get(SERVICE_NAME_LABEL)?.clone(),
        stack: labels.get(STACK_LABEL)?.clone(),
        mounts: writable_mounts(summary),
    })
}
