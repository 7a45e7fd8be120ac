//! Calls for volumes. The name of a node can also be its ID, a prefix of its ID, or `self`.

use crate::connection::{Client, Risks};
use crate::error::Error;
use common::Name;
use proto::v1;
use std::collections::BTreeMap;

#[derive(Debug, Clone)]
pub struct NewVolume {
    pub name: Name,
    /// The node that stores the data.
    pub node: String,
    pub driver: String,
    pub driver_options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
}

/// How volumes are removed. By default, all nodes delete their data.
#[derive(Debug, Clone, Default)]
pub struct VolumeRemoval {
    /// Only the copies on these nodes are removed. No nodes mean all copies.
    pub nodes: Vec<String>,
    /// The managers drop their record without waiting for the nodes, whose disks may be gone.
    pub forget: bool,
}

impl Client {
    /// Lists named volumes, and also bind mounts and devices. No names mean all of them.
    pub async fn volumes(&self, names: &[String]) -> Result<Vec<v1::VolumeView>, Error> {
        let request = v1::ListVolumesRequest {
            volumes: names.to_vec(),
        };
        let response = self.control().await?.list_volumes(request).await?;

        Ok(self.read(response).volumes)
    }

    pub async fn create_volume(&self, volume: &NewVolume) -> Result<(), Error> {
        let request = v1::CreateVolumeRequest {
            name: volume.name.to_string(),
            node: volume.node.clone(),
            driver: volume.driver.clone(),
            options: volume.driver_options.clone(),
            labels: volume.labels.clone(),
        };
        let response = self.control().await?.create_volume(request).await?;

        self.read(response);
        Ok(())
    }

    /// Changes the node whose copy of the volume the tasks use. It copies no data.
    pub async fn set_volume_home(
        &self,
        volume: &str,
        node: &str,
        risks: Risks,
    ) -> Result<(), Error> {
        let request = v1::UpdateVolumeRequest {
            volume: volume.to_owned(),
            home: node.to_owned(),
            is_confirmed: risks.are_accepted(),
        };
        let response = self.control().await?.update_volume(request).await?;

        self.read(response);
        Ok(())
    }

    /// Removes all of them or none. Until a node has deleted its copy, it is listed as leaving.
    pub async fn remove_volumes(
        &self,
        names: &[String],
        removal: &VolumeRemoval,
    ) -> Result<(), Error> {
        let request = v1::RemoveVolumesRequest {
            volumes: names.to_vec(),
            nodes: removal.nodes.clone(),
            forget: removal.forget,
        };
        let response = self.control().await?.remove_volumes(request).await?;

        self.read(response);
        Ok(())
    }
}
