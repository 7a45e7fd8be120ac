//! Lists containers, and removes those of earlier memberships.

use super::convert::{NODE_LABEL, TASK_LABEL, listed_container, owner_filter};
use super::{Docker, OPERATION_LIMIT, allow_missing, events, health_checks, oom};
use crate::engine::{EngineResult, Owner, within};
use agent_core::container::{ListedContainer, Phase};
use agent_core::health::Health;
use bollard::errors::Error;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use bollard::query_parameters::ListContainersOptionsBuilder;
use common::TaskId;
use futures_util::{StreamExt as _, future::try_join_all, stream};
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A container whose inspection hangs must not prevent the list of all others.
const DETAILS_LIMIT: Duration = Duration::from_secs(5);
const INSPECTIONS_MAX: usize = 16;

pub(super) async fn with_labels(
    client: &bollard::Docker,
    labels: Vec<String>,
) -> Result<Vec<ContainerSummary>, Error> {
    let filters = HashMap::from([("label", labels)]);
    let options = ListContainersOptionsBuilder::new()
        .all(true)
        .filters(&filters)
        .build();
    client.list_containers(Some(options)).await
}

/// A list shows neither the results of health checks nor whether a container was out of memory.
pub(super) async fn add_details(client: &bollard::Docker, containers: &mut [ListedContainer]) {
    let all =
        stream::iter(containers).for_each_concurrent(INSPECTIONS_MAX, |it| inspect(client, it));
    if tokio::time::timeout(DETAILS_LIMIT, all).await.is_err() {
        tracing::warn!("Docker Engine has not inspected all containers in time");
    }
}

async fn inspect(client: &bollard::Docker, container: &mut ListedContainer) {
    let ListedContainer { id, phase, .. } = container;

    if let Phase::Exited(exit) = phase
        && exit.code == events::EXIT_CODE_KILLED
        && let Ok(inspected) = health_checks::inspect(client, &id.0).await
    {
        exit.out_of_memory = oom::was_killed(&id.0, inspected.state).await;
    }

    if let Phase::Running(health @ (Health::Starting(_) | Health::Unhealthy { .. })) = phase
        && let Ok(found) = health_checks::inspect_health(client, &id.0).await
    {
        *health = found;
    }
}

impl Docker {
    pub(super) async fn list_paused_tasks(&self, owner: Owner) -> EngineResult<BTreeSet<TaskId>> {
        let client = self.client().await?;
        let mut all = self
            .quickly(with_labels(&client, owner_filter(owner)))
            .await?;

        all.retain(|it| it.state == Some(ContainerSummaryStateEnum::PAUSED));
        let paused = all.iter().filter_map(listed_container);
        Ok(paused.map(|it| it.task).collect())
    }

    /// A machine that has lost its data joins as a new node. Its old containers would run beside
    /// their replacements, perhaps on the same volume. No task starts before they have stopped.
    pub(super) async fn remove_leftovers(
        &self,
        client: &bollard::Docker,
        owner: Owner,
    ) -> EngineResult {
        if !self.has_leftovers.load(Ordering::Relaxed) {
            return Ok(());
        }

        let mut all = self
            .quickly(with_labels(client, vec![TASK_LABEL.to_owned()]))
            .await?;
        let node = owner.node.to_string();
        all.retain(|container| {
            let labels = container.labels.as_ref();
            labels.and_then(|it| it.get(NODE_LABEL)) != Some(&node)
        });

        let remove = |ListedContainer { id, .. }| async move {
            tracing::warn!(%id, "removing a container of an earlier membership; its volumes stay");
            let stopped = client.stop_container(&id.0, None).await;
            allow_missing(stopped).map_err(|error| self.error(error))?;
            // A stopped container does no harm.
            drop(client.remove_container(&id.0, None).await);
            Ok(())
        };

        let leftovers: Vec<_> = all.iter().filter_map(listed_container).collect();
        let removals = try_join_all(leftovers.into_iter().map(remove));
        within(OPERATION_LIMIT, removals).await?;

        self.has_leftovers.store(false, Ordering::Relaxed);
        Ok(())
    }
}
