//! The receivers of alerts. Each gets a message when a problem begins, and when it ends.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::status::alert::ReceiverView;
use proto::v1;

impl Client {
    pub async fn receivers(&self) -> Result<Vec<ReceiverView>, Error> {
        let response = self.control().await?.list_receivers(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).receivers)?)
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
