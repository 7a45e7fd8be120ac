//! Operators: users that connect to the managers with a certificate of their own.

use crate::connection::Client;
use crate::connection::operator::OperatorFile;
use crate::error::Error;
use crate::views::convert_all;
use common::Name;
use common::status::access::OperatorView;
use proto::v1;

/// What an operator, or a login to the dashboard, may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    ReadOnly,
    Full,
}

impl Client {
    pub async fn operators(&self) -> Result<Vec<OperatorView>, Error> {
        let response = self.control().await?.list_operators(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).operators)?)
    }

    /// Returns the credentials of a new operator. The client creates their private key, so it
    /// exists nowhere but in the result.
    pub async fn add_operator(&self, name: &Name, access: Access) -> Result<OperatorFile, Error> {
        let keys = runtime::identity::request_certificate().map_err(Error::OperatorKey)?;

        let request = v1::AddOperatorRequest {
            name: name.to_string(),
            is_read_only: access == Access::ReadOnly,
            csr_der: keys.csr_der,
        };
        let response = self.control().await?.add_operator(request).await?;

        let answer = self.read(response);
        Ok(OperatorFile {
            managers: answer.managers,
            authority: answer.authority_pem,
            certificate: answer.certificate_pem,
            key: String::from_utf8_lossy(keys.key_pem.reveal()).into_owned(),
        })
    }

    /// Removes operators, and so revokes their credentials.
    pub async fn remove_operators(&self, names: &[String]) -> Result<(), Error> {
        let request = v1::RemoveOperatorsRequest {
            names: names.to_vec(),
        };
        let response = self.control().await?.remove_operators(request).await?;

        self.read(response);
        Ok(())
    }
}
