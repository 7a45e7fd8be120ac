//! The receivers of alerts. Each gets a message when a problem begins, and when it ends.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::cluster::alert::ReceiverKind;
use common::status::alert::ReceiverView;
use proto::v1;

impl Client {
    pub async fn receivers(&self) -> Result<Vec<ReceiverView>, Error> {
        let response = self.control().await?.list_receivers(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).receivers)?)
    }

    /// The URL may contain a password or a token, so the managers never return more than its host.
    pub async fn add_receiver(
        &self,
        name: &str,
        kind: ReceiverKind,
        url: &str,
    ) -> Result<(), Error> {
        let request = v1::AddReceiverRequest {
            name: name.to_owned(),
            kind: v1::ReceiverKind::from(kind).into(),
            url: url.to_owned(),
        };
        let response = self.control().await?.add_receiver(request).await?;

        self.read(response);
        Ok(())
    }

    pub async fn remove_receivers(&self, names: &[String]) -> Result<(), Error> {
        let request = v1::ReceiverNames {
            names: names.to_vec(),
        };
        let response = self.control().await?.remove_receivers(request).await?;

        self.read(response);
        Ok(())
    }

    /// Sends a test message, and returns each receiver with its result. No names mean all of them.
    pub async fn test_receivers(&self, names: &[String]) -> Result<Vec<ReceiverView>, Error> {
        let request = v1::ReceiverNames {
            names: names.to_vec(),
        };
        let response = self.control().await?.test_receivers(request).await?;

        Ok(convert_all(self.read(response).receivers)?)
    }
}
