//! Configs and secrets, as shown to users.

use crate::config::{Blob, ConfigContent, ConfigKind, ConfigObject, Digest};
use crate::{ConfigId, Name, Stamp, Version};
use std::collections::BTreeMap;

/// A config or secret for display. It never contains the content of a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigView {
    pub id: ConfigId,
    pub version: Version,
    pub created: Stamp,
    pub updated: Stamp,
    pub kind: ConfigKind,
    pub name: Name,
    pub labels: BTreeMap<String, String>,
    pub stack: Option<Name>,
    pub digest: Digest,
    /// The content is only sent for configs, and only on request.
    pub content: Option<Blob>,
}

impl ConfigView {
    pub fn without_content(config: &ConfigObject) -> ConfigView {
        ConfigView {
            id: config.id,
            version: config.version,
            created: config.created,
            updated: config.updated,
            kind: config.kind(),
            name: config.name.clone(),
            labels: config.labels.clone(),
            stack: config.stack.clone(),
            digest: config.digest,
            content: None,
        }
    }

    /// Includes the content of configs, but never of secrets, not even encrypted.
    pub fn with_content(config: &ConfigObject) -> ConfigView {
        let content = match &config.content {
            ConfigContent::Config(blob) => Some(blob.clone()),
            ConfigContent::Secret(_)
            | ConfigContent::Files(_)
            | ConfigContent::InitialData(_)
            | ConfigContent::Variables(_) => None,
        };
        ConfigView {
            content,
            ..ConfigView::without_content(config)
        }
    }
}
