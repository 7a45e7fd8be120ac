//! Starts and stops the dashboard. It runs on the manager that the client is connected to.

use crate::connection::Client;
use crate::error::Error;
use crate::operators::Access;
use proto::v1;
use std::net::SocketAddr;

#[derive(Debug, Clone)]
pub struct DashboardLogin {
    /// The URL works only once.
    pub url: String,
    /// The SHA-256 digest of the certificate. On a loopback address, the dashboard has none.
    pub fingerprint: Option<String>,
}

impl Client {
    /// Starts the dashboard if necessary, and creates a login. Without `listen`, a running
    /// dashboard keeps its address, and a new one uses that of the manager.
    pub async fn open_dashboard(
        &self,
        access: Access,
        listen: Option<SocketAddr>,
    ) -> Result<DashboardLogin, Error> {
        let request = v1::OpenDashboardRequest {
            is_read_only: access == Access::ReadOnly,
            listen: listen.map(|it| it.to_string()).unwrap_or_default(),
        };
        let response = self.control().await?.open_dashboard(request).await?;

        let answer = self.read(response);
        let has_certificate = !answer.fingerprint.is_empty();
        Ok(DashboardLogin {
            url: answer.login_url,
            fingerprint: has_certificate.then_some(answer.fingerprint),
        })
    }

    /// Stops the dashboard, and ends all logins.
    pub async fn stop_dashboard(&self) -> Result<(), Error> {
        let response = self.control().await?.stop_dashboard(v1::Empty {}).await?;

        self.read(response);
        Ok(())
    }
}
