//! Floating addresses.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::network::floating::FloatingAddress;
use common::status::network::AddressView;
use proto::v1;
use std::net::Ipv4Addr;

impl Client {
    pub async fn addresses(&self) -> Result<Vec<AddressView>, Error> {
        let response = self.control().await?.list_addresses(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).addresses)?)
    }

    pub async fn add_address(&self, floating: FloatingAddress) -> Result<(), Error> {
        let request = v1::FloatingAddress::from(&floating);
        let response = self.control().await?.add_address(request).await?;

        self.read(response);
        Ok(())
    }

    pub async fn remove_address(&self, address: Ipv4Addr) -> Result<(), Error> {
        let request = v1::FloatingAddress {
            address: address.to_string(),
            ..v1::FloatingAddress::default()
        };
        let response = self.control().await?.remove_address(request).await?;

        self.read(response);
        Ok(())
    }
}
