//! Domains, their certificates, and the settings of the proxies.

use crate::connection::Client;
use crate::error::Error;
use common::domains::{DomainName, DomainSettingsUpdate};
use proto::v1;

impl Client {
    pub async fn domains(&self) -> Result<v1::ListDomainsResponse, Error> {
        let response = self.control().await?.list_domains(v1::Empty {}).await?;
        Ok(self.read(response))
    }

    pub async fn configure_domains(&self, update: &DomainSettingsUpdate) -> Result<(), Error> {
        let request = v1::DomainSettingsUpdate::from(update);
        let response = self.control().await?.configure_domains(request).await?;

        self.read(response);
        Ok(())
    }

    /// Ends the wait after a failed order.
    pub async fn retry_certificate(&self, name: &DomainName) -> Result<(), Error> {
        let name = name.to_string();
        let request = v1::RetryCertificateRequest { name };
        let response = self.control().await?.retry_certificate(request).await?;

        self.read(response);
        Ok(())
    }
}
