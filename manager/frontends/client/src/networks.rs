//! Calls for networks. A name can also be an ID, or a prefix of an ID.

use crate::connection::Client;
use crate::error::Error;
use crate::views::{NetworkView, convert_all};
use common::NetworkId;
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
        let request = v1::CreateNetworkRequest {
            spec: Some(v1::NetworkSpec::from(spec)),
        };
        let response = self.control().await?.create_network(request).await?;

        Ok(NetworkId(self.read(response).id))
    }

    /// Removes all of them or none. It fails if a service uses one.
    pub async fn remove_networks(&self, names: &[String]) -> Result<(), Error> {
        let request = v1::RemoveNetworksRequest {
            networks: names.to_vec(),
        };
        let response = self.control().await?.remove_networks(request).await?;

        self.read(response);
        Ok(())
    }

    /// Removes the networks that no service uses, except for `keep`. Returns their names.
    pub async fn prune_networks(&self, keep: &[NetworkId]) -> Result<Vec<String>, Error> {
        let request = v1::PruneNetworksRequest {
            keep: keep.iter().map(|it| it.0).collect(),
        };
        let response = self.control().await?.prune_networks(request).await?;

        Ok(self.read(response).networks)
    }
}
