//! Who has access to the cluster, and to which registries the cluster has access.

use crate::Stamp;
use crate::image::registry::Registry;

/// The token of an invitation to the dashboard follows this path.
pub const DASHBOARD_LOGIN_PATH: &str = "/login/";

/// A login to a registry, without its password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginView {
    pub registry: Registry,
    pub user: String,
    pub since: Stamp,
}

/// A login to the dashboard, without its token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DashboardLoginView {
    pub id: String,
    pub user: String,
    pub is_read_only: bool,
    pub since: Stamp,
    /// Such as `Firefox on Android`. It is `None` until the link has been opened.
    pub browser: Option<String>,
}
