//! Calls for nodes. A name can also be an ID, a prefix of an ID, or `self`.

use crate::connection::{Answer, Client};
use crate::error::Error;
use crate::views::NodeView;
use crate::watch::Watched;
use common::command::{Command, NodeUpdate, Reply, Risks};
use proto::v1;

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
        update: &NodeUpdate,
        risks: Risks,
    ) -> Result<Option<Watched>, Error> {
        let command = Command::UpdateNode {
            node: name.to_owned(),
            update: update.clone(),
        };
        let Reply::Draining { node, services } = self.execute(&command, risks).await? else {
            return Ok(None);
        };
        Ok(Some(Watched::drain(node, &services)))
    }
}
