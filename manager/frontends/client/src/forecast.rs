//! The call for the forecast.

use crate::connection::Client;
use crate::error::Error;
use common::forecast::Forecast;
use proto::v1;

impl Client {
    /// Returns what would happen if this node failed. `None` means each node. It needs a leader.
    pub async fn forecast(&self, node: Option<&str>) -> Result<Forecast, Error> {
        let request = v1::GetForecastRequest {
            node: node.map(str::to_owned),
        };
        let response = self.control().await?.get_forecast(request).await?;
        Ok(self.read(response).try_into()?)
    }
}
