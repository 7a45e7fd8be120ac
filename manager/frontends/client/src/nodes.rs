//! Calls for nodes. A name can also be an ID, a prefix of an ID, or `self`.

use crate::connection::{Answer, Client, Force, Risks};
use crate::error::Error;
use crate::views::NodeView;
use crate::watch::Watched;
use common::node::{Availability, Role};
use common::time::millis;
use proto::v1;
use std::collections::BTreeMap;
use std::time::Duration;

/// A change of a node's spec. The default changes nothing.
#[derive(Debug, Clone, Default)]
pub struct NodeChange {
    pub availability: Option<Availability>,
    pub role: Option<Role>,
    pub labels_put: BTreeMap<String, String>,
    pub labels_remove: Vec<String>,
    /// Zero lets the leader choose the time.
    pub down_after: Option<Duration>,
}

impl Client {
    /// Lists nodes. No names mean all nodes.
    pub async fn nodes(&self, names: &[String]) -> Result<Answer<Vec<NodeView>>, Error> {
        let request = v1::ListNodesRequest {
            nodes: names.to_vec(),
        };
        let response = self.control().await?.list_nodes(request).await?;

        self.read_list(response, |it| (it.nodes, it.now))
    }

    /// Changes a node. If the change drains it, the result is the drain to wait for.
    pub async fn update_node(
        &self,
        name: &str,
        change: &NodeChange,
        risks: Risks,
    ) -> Result<Option<Watched>, Error> {
        let request = v1::UpdateNodeRequest {
            node: name.to_owned(),
            availability: change
                .availability
                .map(|it| v1::Availability::from(it).into()),
            role: change.role.map(|it| v1::Role::from(it).into()),
            labels_put: change.labels_put.clone(),
            labels_remove: change.labels_remove.clone(),
            down_after_millis: change.down_after.map(millis),
            is_confirmed: risks.are_accepted(),
        };
        let response = self.control().await?.update_node(request).await?;

        let updated = self.read(response);
        self.report_warnings(updated.warnings);

        if change.availability != Some(Availability::Drain) {
            return Ok(None);
        }
        Ok(Some(Watched::drain(updated.id, &updated.moving_services)))
    }

    /// Removes a node from the cluster. A node that is not down must be forced.
    pub async fn remove_node(&self, name: &str, force: Force, risks: Risks) -> Result<(), Error> {
        let request = v1::RemoveNodeRequest {
            node: name.to_owned(),
            force: force == Force::Yes,
            is_confirmed: risks.are_accepted(),
        };
        let response = self.control().await?.remove_node(request).await?;

        self.report_warnings(self.read(response).warnings);
        Ok(())
    }
}
