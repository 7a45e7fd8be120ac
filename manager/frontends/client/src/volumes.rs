//! Calls for volumes. The name of a node can also be its ID, a prefix of its ID, or `self`.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::command::{Command, Risks};
use common::status::volume::{VolumeAction, VolumeView};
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

    /// Starts a failover for a user who has seen that the home has failed. The question may have
    /// been open for long, and its answer does not cover a home that works again.
    pub async fn fail_over_from_failed_home(
        &self,
        volume: &str,
        node: Option<&str>,
        risks: Risks,
    ) -> Result<(), Error> {
        if risks == Risks::Accept {
            let volume = volume.to_owned();
            let current = self.volumes(std::slice::from_ref(&volume)).await?;

            let has_failed =
                |it: &VolumeView| it.is_home_down() || it.action == Some(VolumeAction::FailOver);
            if !current.iter().all(has_failed) {
                return Err(Error::FailoverOutdated { volume });
            }
        }

        let command = Command::FailOverVolume {
            volume: volume.to_owned(),
            node: node.map(str::to_owned),
        };
        self.execute(&command, risks).await?;
        Ok(())
    }
}
