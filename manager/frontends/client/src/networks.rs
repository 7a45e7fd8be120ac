//! Calls for networks. A name can also be an ID, or a prefix of an ID.

use crate::connection::Client;
use crate::error::Error;
use crate::views::{NetworkView, convert_all};
use common::NetworkId;
use common::command::{Command, Reply, Risks};
use common::network::NetworkSpec;
use proto::v1;

impl Client {
    /// Lists networks. No names mean all networks.
    pub async fn networks(&self, names: &[String]) -> Result<Vec<NetworkView>, Error> {
        let request = v1::ListNetworksRequest {
            networks: names.to_vec(),
        };
        let response = self.control().await?.list_networks(request).await?;

        Ok(convert_all(self.read(response).networks)?)
    }

    pub async fn create_network(&self, spec: &NetworkSpec) -> Result<NetworkId, Error> {
        let command = Command::CreateNetwork { spec: spec.clone() };
        let Reply::Network(id) = self.execute(&command, Risks::Refuse).await? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(id)
    }

    /// Removes the networks that no service uses, except for `keep`. Returns their names.
    pub async fn prune_networks(&self, keep: &[NetworkId]) -> Result<Vec<String>, Error> {
        let keep = keep.to_vec();
        let command = Command::PruneNetworks { keep };
        let Reply::Pruned { networks } = self.execute(&command, Risks::Refuse).await? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(networks.iter().map(ToString::to_string).collect())
    }
}
