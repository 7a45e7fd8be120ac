//! Who has access to the cluster, and to which registries the cluster has access.

use crate::image::registry::Registry;
use crate::{Name, Stamp};

/// A user with a certificate for the managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorView {
    pub name: Name,
    pub is_read_only: bool,
    pub created: Stamp,
}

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
