//! Lists of networks, volumes and images. In each call, no names mean all objects.

use crate::connection::{Answer, Client};
use crate::error::Error;
use crate::views::{ImageView, NetworkView, convert_all};
use proto::v1;

impl Client {
    pub async fn networks(&self, names: &[String]) -> Result<Vec<NetworkView>, Error> {
        let request = v1::ListNetworksRequest {
            networks: names.to_vec(),
        };
        let response = self.control().await?.list_networks(request).await?;

        Ok(convert_all(self.read(response).networks)?)
    }

    /// Lists named volumes, and also bind mounts and devices.
    pub async fn volumes(&self, names: &[String]) -> Result<Vec<v1::VolumeView>, Error> {
        let request = v1::ListVolumesRequest {
            volumes: names.to_vec(),
        };
        let response = self.control().await?.list_volumes(request).await?;

        Ok(self.read(response).volumes)
    }

    pub async fn images(&self, names: &[String]) -> Result<Answer<Vec<ImageView>>, Error> {
        let request = v1::ListImagesRequest {
            images: names.to_vec(),
            only_available: false,
        };
        let response = self.control().await?.list_images(request).await?;

        self.read_list(response, |it| (it.images, it.now))
    }
}
