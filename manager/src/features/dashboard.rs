//! Starts and stops the dashboard, and keeps its logins.

use super::error::OperationResult;
use super::retry::retry_on_conflict;
use crate::cluster::ClusterHandle;
use common::NodeId;
use common::config::Digest;
use common::domains::CertifiedKey;
use common::secret::Secret;
use manager_core::requests::{RequestError, dashboard as requests};
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::state::dashboard::{
    Dashboard, DashboardChange, DashboardSettings, Login, LoginStage,
};
use manager_core::state::outcome::Conflict;
use ring::digest::SHA256;
use std::net::SocketAddr;

pub(crate) struct NewLogin {
    pub(crate) user: String,
    pub(crate) is_read_only: bool,
    /// The manager on which the user has run the command.
    pub(crate) contacted: Option<NodeId>,
}

pub(crate) struct Invitation {
    pub(crate) origins: Vec<String>,
    pub(crate) token: String,
    /// That of the self-signed certificate, unless the dashboard speaks plain HTTP.
    pub(crate) fingerprint: Option<String>,
}

/// Starts the dashboard if necessary.
pub(crate) async fn invite(
    cluster: &ClusterHandle,
    given: DashboardSettings,
    new: NewLogin,
) -> OperationResult<Invitation> {
    let token = new_token();
    let login = Login {
        stage: LoginStage::Invitation,
        token: digest_of(&token),
        since: cluster.now(),
        user: new.user,
        is_read_only: new.is_read_only,
        browser: None,
    };

    let attempt = || async {
        let state = cluster.state();
        let settings = requests::settings(&state, given.clone())?;
        check_port(cluster, &state, &settings)?;

        let setup = match state.dashboard() {
            Some(running) if running.settings == settings => None,
            Some(_) => Some(DashboardChange::Configure(settings)),
            None => Some(DashboardChange::Start(Box::new(new_dashboard(settings)))),
        };
        let changes = setup
            .into_iter()
            .chain([DashboardChange::Invite(login.clone())]);
        Ok(cluster
            .commit(changes.map(Change::Dashboard).collect())
            .await?)
    };
    retry_on_conflict(attempt).await?;

    let state = cluster.state();
    let dashboard = state
        .dashboard()
        .ok_or(RequestError::from(Conflict::Outdated))?;
    let has_tls = !dashboard.settings.is_on_loopback();

    Ok(Invitation {
        origins: requests::origins(&state, &dashboard.settings, new.contacted),
        token,
        fingerprint: fingerprint(&dashboard.certificate).filter(|_| has_tls),
    })
}

/// Uses up an invitation, and returns the token of the session.
pub(crate) async fn log_in(
    cluster: &ClusterHandle,
    invitation: &str,
    browser: String,
) -> OperationResult<String> {
    let invitation = digest_of(invitation);

    // Any visitor can try a token, which must cause no write.
    let state = cluster.state();
    if state
        .dashboard_login(LoginStage::Invitation, invitation, cluster.now())
        .is_none()
    {
        return Err(RequestError::from(Conflict::InvitationInvalid).into());
    }

    let token = new_token();
    let session = digest_of(&token);
    commit(
        cluster,
        DashboardChange::LogIn {
            invitation,
            session,
            browser,
        },
    )
    .await?;
    Ok(token)
}

pub(crate) async fn log_out(cluster: &ClusterHandle, token: &str) -> OperationResult {
    let token = digest_of(token);
    commit(cluster, DashboardChange::LogOut { token }).await
}

/// This needs no leader, so the dashboard can show that there is none.
pub(crate) fn session(cluster: &ClusterHandle, token: &str) -> Option<Login> {
    let state = cluster.state();
    state
        .dashboard_login(LoginStage::Session, digest_of(token), cluster.now())
        .cloned()
}

/// Returns the certificate for a visitor that asks for this name.
pub(crate) fn certificate(state: &State, name: Option<&str>) -> Option<CertifiedKey> {
    if let Some(domain) = state.dashboard_domain()
        && name.is_some_and(|it| domain.matches_host(it))
        && let Some(certificate) = state.domains().certificates.get(domain)
    {
        return Some(certificate.key.clone());
    }
    Some(state.dashboard()?.certificate.clone())
}

async fn commit(cluster: &ClusterHandle, change: DashboardChange) -> OperationResult {
    Ok(cluster.commit(vec![Change::Dashboard(change)]).await?)
}

/// Returns the changes that end all logins, and replace the key and the path of the dashboard.
pub(super) fn restart(state: &State) -> Vec<Change> {
    let Some(running) = state.dashboard() else {
        return Vec::new();
    };

    let new = Box::new(new_dashboard(running.settings.clone()));
    vec![
        Change::Dashboard(DashboardChange::Stop),
        Change::Dashboard(DashboardChange::Start(new)),
    ]
}

/// Tries a new port on this manager. The others only log that they cannot listen.
fn check_port(
    cluster: &ClusterHandle,
    state: &State,
    settings: &DashboardSettings,
) -> Result<(), RequestError> {
    if state
        .dashboard()
        .is_some_and(|it| it.settings.port() == settings.port())
    {
        return Ok(());
    }

    let own = SocketAddr::new(cluster.address().ip(), settings.port());
    let address = settings.listen.unwrap_or(own);
    match runtime::net::http::listen_in_advance(address) {
        Ok(_) => Ok(()),
        Err(error) => Err(RequestError::Conflict(format!(
            "cannot listen on {address} ({error}): choose another port with --listen 0.0.0.0:PORT"
        ))),
    }
}

/// A node's own certificate would not do: it differs between the managers, changes with every
/// renewal, and browsers do not trust the cluster's authority either.
fn new_dashboard(settings: DashboardSettings) -> Dashboard {
    let made = rcgen::generate_simple_self_signed(["skep".to_owned()]).expect("the name is valid");

    Dashboard {
        settings,
        certificate: CertifiedKey {
            chain_pem: made.cert.pem(),
            key_pem: Secret::new(made.signing_key.serialize_pem().into_bytes()),
        },
        base_path: format!("/{:.12}", new_token()),
        logins: Vec::new(),
    }
}

fn fingerprint(certificate: &CertifiedKey) -> Option<String> {
    let loaded = runtime::tls::load_site_certificate(certificate)?;
    Some(hex::encode(runtime::tls::digest_of(loaded.cert.first()?)))
}

fn new_token() -> String {
    hex::encode(runtime::clock::random_bytes::<16>())
}

fn digest_of(token: &str) -> Digest {
    let digest = ring::digest::digest(&SHA256, token.as_bytes());
    Digest(
        digest
            .as_ref()
            .try_into()
            .expect("SHA-256 digests have 32 bytes"),
    )
}
