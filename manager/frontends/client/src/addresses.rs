//! Floating addresses.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::status::network::AddressView;
use proto::v1;

impl Client {
    pub async fn addresses(&self) -> Result<Vec<AddressView>, Error> {
        let response = self.control().await?.list_addresses(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).addresses)?)
    }
}
