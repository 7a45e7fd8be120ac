//! Starts and stops the dashboard, and logs its visitors in and out.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::domains::{AllowedClients, DomainName};
use common::status::access::DashboardLoginView;
use proto::v1;

/// What a login to the dashboard may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    ReadOnly,
    Full,
}
use std::net::SocketAddr;

/// The settings of the dashboard that a user changes. What is `None` or empty stays as it is.
#[derive(Debug, Clone, Default)]
pub struct DashboardOptions {
    pub listen: Option<SocketAddr>,
    pub domain: Option<DomainName>,
    pub allow: Vec<AllowedClients>,
}

/// Where the dashboard is, and how to log in once.
#[expect(missing_debug_implementations, reason = "the path is a secret")]
pub struct DashboardInvitation {
    /// The beginnings of URLs, such as `https://skep.local`. The most stable one comes first.
    pub origins: Vec<String>,
    /// The rest of the URL, after any of the origins.
    pub login_path: String,
    /// The SHA-256 digest of the self-signed certificate. It is empty without TLS.
    pub fingerprint: String,
}

impl Client {
    /// Starts the dashboard on all managers if necessary, and creates an invitation.
    pub async fn open_dashboard(
        &self,
        access: Access,
        options: &DashboardOptions,
    ) -> Result<DashboardInvitation, Error> {
        let request = v1::OpenDashboardRequest {
            is_read_only: access == Access::ReadOnly,
            listen: options.listen.map(|it| it.to_string()),
            domain: options.domain.as_ref().map(ToString::to_string),
            allow: options.allow.iter().map(ToString::to_string).collect(),
        };
        let response = self.control().await?.open_dashboard(request).await?;

        let opened = self.read(response);
        Ok(DashboardInvitation {
            origins: opened.origins,
            login_path: opened.login_path,
            fingerprint: opened.fingerprint,
        })
    }

    /// Uses up an invitation, and returns the token of a session.
    pub async fn log_in_to_dashboard(
        &self,
        invitation: &str,
        browser: String,
    ) -> Result<String, Error> {
        let token = invitation.to_owned();
        let request = v1::DashboardToken { token, browser };
        let response = self.control().await?.log_in_to_dashboard(request).await?;

        Ok(self.read(response).token)
    }

    pub async fn log_out_of_dashboard(&self, session: &str) -> Result<(), Error> {
        let token = session.to_owned();
        let request = v1::DashboardToken {
            token,
            browser: String::new(),
        };
        let response = self.control().await?.log_out_of_dashboard(request).await?;

        self.read(response);
        Ok(())
    }

    pub async fn dashboard_logins(&self) -> Result<Vec<DashboardLoginView>, Error> {
        let response = self
            .control()
            .await?
            .list_dashboard_logins(v1::Empty {})
            .await?;
        Ok(convert_all(self.read(response).logins)?)
    }
}
