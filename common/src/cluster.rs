//! Cluster-wide settings and keys.

pub mod alert;
pub mod event;
pub mod token;

use crate::id::{ClusterId, Version};
use crate::secret::Secret;
use crate::time::Stamp;
use serde::{Deserialize, Serialize};

/// Raised whenever the cluster state gets a new kind of change, a new field or a new rule. They are
/// used only after all managers have reported this level.
pub const FEATURE_LEVEL: u32 = 6;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub version: Version,
    pub created: Stamp,
    pub authority: CertificateAuthority,
    pub worker_secret: Secret,
    pub manager_secret: Secret,
    pub task_history: u32,
    /// Encrypts secrets. `None` in clusters of early versions, until the first config or secret.
    #[serde(alias = "file_key")]
    pub secrets_key: Option<Secret>,
    /// Authenticates UDP messages between agents. The cluster assigns IP addresses only once this
    /// key exists. `None` in clusters of early versions, until all managers are upgraded.
    #[serde(alias = "watch_key")]
    pub peer_key: Option<Secret>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    pub certificate_pem: String,
    pub key_pem: Secret,
}
