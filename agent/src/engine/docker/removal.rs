//! Removes the containers and networks that skep has created, for whichever cluster.

use super::convert::{TASK_LABEL, listed_container};
use super::files::HELPER_LABEL;
use super::{Docker, OPERATION_LIMIT, allow_missing, listing};
use crate::engine::{ContainerEngine as _, EngineResult, within};
use agent_core::container::ContainerId;
use bollard::query_parameters::{ListNetworksOptionsBuilder, RemoveContainerOptionsBuilder};
use common::network::NETWORK_LABEL;
use futures_util::future::join_all;
use std::{collections::HashMap, time::Duration};

/// A user waits for the removal. Even a slow engine reports its version in this time, and then gets
/// much more for the other calls.
const CONNECT_LIMIT: Duration = Duration::from_secs(60);

impl Docker {
    /// Stops and removes the containers of all tasks. Their anonymous volumes stay.
    pub(crate) async fn remove_all_containers(&self) -> EngineResult {
        let client = within(CONNECT_LIMIT, self.client()).await?;

        let list =
            |label: &str| self.quickly(listing::with_labels(&client, vec![label.to_owned()]));
        let of_tasks = list(TASK_LABEL).await?;
        let helpers = list(HELPER_LABEL).await?;

        let of_tasks = of_tasks.iter().filter_map(listed_container).map(|it| it.id);
        let helpers = helpers.into_iter().filter_map(|it| it.id).map(ContainerId);
        let removals = of_tasks
            .chain(helpers)
            .map(|id| self.stop_and_remove(&client, id));

        // A container that cannot be removed must not keep the others.
        let remove_all = async { join_all(removals).await.into_iter().collect() };
        within(OPERATION_LIMIT, remove_all).await
    }

    async fn stop_and_remove(&self, client: &bollard::Docker, id: ContainerId) -> EngineResult {
        // If the container does not stop, the forced removal kills it or reports the cause.
        drop(self.stop(&id, None).await);

        let options = RemoveContainerOptionsBuilder::new().force(true);
        let removed = client.remove_container(&id.0, Some(options.build())).await;
        match allow_missing(removed) {
            // The engine is still carrying out a request of the agent to remove it.
            Err(bollard::errors::Error::DockerResponseServerError {
                status_code: 409, ..
            }) => Ok(()),
            removed => removed.map_err(|error| self.error(error)),
        }
    }

    /// Returns the names of the networks of all clusters.
    pub(crate) async fn all_networks(&self) -> EngineResult<Vec<String>> {
        let client = self.client().await?;
        let filters = HashMap::from([("label", vec![NETWORK_LABEL])]);
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();

        let networks = self.quickly(client.list_networks(Some(options))).await?;
        Ok(networks.into_iter().filter_map(|it| it.name).collect())
    }
}
