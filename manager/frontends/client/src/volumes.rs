//! Calls for volumes. The name of a node can also be its ID, a prefix of its ID, or `self`.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::status::volume::VolumeView;
use proto::v1;

impl Client {
    /// Lists named volumes, and also bind mounts and devices. No names mean all of them.
    pub async fn volumes(&self, names: &[String]) -> Result<Vec<VolumeView>, Error> {
        let request = v1::ListVolumesRequest {
            volumes: names.to_vec(),
        };
        let response = self.control().await?.list_volumes(request).await?;

        Ok(convert_all(self.read(response).volumes)?)
    }

    /// Like [`Client::volumes`], but returns `None` instead of a state that may be outdated.
    pub async fn current_volumes(
        &self,
        names: &[String],
    ) -> Result<Option<Vec<VolumeView>>, Error> {
        let request = v1::ListVolumesRequest {
            volumes: names.to_vec(),
        };
        let response = self.control().await?.list_volumes(request).await?;

        let is_stale = response.metadata().contains_key(proto::metadata::STALE);
        let volumes = convert_all(response.into_inner().volumes)?;
        Ok((!is_stale).then_some(volumes))
    }
}
