//! Configs and secrets.

use super::Malformed;
use super::field::{Field, enums, nested, same_messages};
use crate::v1;
use common::config::{
    Blob, ConfigContent, ConfigKind, ConfigObject, ConfigRef, ConfigSet, DeliveredConfig, Digest,
    Extent, NewConfig, SECRETS_KEY_BYTES,
};
use common::secret::Secret;
use common::{ConfigId, Name, Stamp, Version};
use std::collections::BTreeMap;
use std::fmt;

same_messages! {
    "config_ref": ConfigRef;
    "config": ConfigView;
}

enums! {
    "config.kind": v1::ConfigKind = ConfigKind { Config Secret Files InitialData }
}

/// Implements `Debug` without the fields, because they contain secrets or keys.
macro_rules! hidden {
    ($($wire:ident)*) => {$(
        impl fmt::Debug for v1::$wire {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(concat!(stringify!($wire), "(…)"))
            }
        }
    )*};
}

hidden! {
    CreateConfigRequest ConfigView GetSealingKeyResponse Configs DeliveredConfig MapUpdate
    CheckLoginRequest SealedLogin BuildOptions Backup SecretBytes CertifiedKey
}

/// Converts messages with a config or secret: protobuf has its kind and its content as two fields.
/// The other fields are listed as `our name = protobuf name`.
macro_rules! config_messages {
    ($($wire:ident = $ours:ident { $($field:ident = $theirs:ident),* })*) => {$(
        impl TryFrom<v1::$wire> for $ours {
            type Error = Malformed;

            fn try_from(wire: v1::$wire) -> Result<$ours, Malformed> {
                let kind = Field::read(wire.kind, "config.kind")?;
                let content = ConfigContent::new(kind, Blob::from(wire.content));

                $(let $field = Field::read(wire.$theirs, concat!("config.", stringify!($field)))?;)*
                Ok($ours { content, $($field),* })
            }
        }

        impl From<&$ours> for v1::$wire {
            fn from(ours: &$ours) -> v1::$wire {
                v1::$wire {
                    kind: ours.content.kind().write(),
                    content: ours.content.blob().write(),
                    $($theirs: ours.$field.write(),)*
                }
            }
        }

        nested! { : v1::$wire, $ours }
    )*};
}

config_messages! {
    CreateConfigRequest = NewConfig { name = name, labels = labels, stack = stack, digest = digest }
    DeliveredConfig = DeliveredConfig { file = id, name = name }
}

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
            ConfigContent::Secret(_) | ConfigContent::Files(_) | ConfigContent::InitialData(_) => {
                None
            }
        };
        ConfigView {
            content,
            ..ConfigView::without_content(config)
        }
    }
}

impl TryFrom<v1::Configs> for ConfigSet {
    type Error = Malformed;

    fn try_from(wire: v1::Configs) -> Result<ConfigSet, Malformed> {
        let remove: Vec<ConfigId> = Field::read(wire.remove, "configs.remove")?;
        if wire.complete && !remove.is_empty() {
            return Err(Malformed::removals("configs.remove"));
        }

        let extent = if wire.complete {
            Extent::Complete
        } else {
            Extent::Changes { remove }
        };

        let put = Field::read(wire.put, "configs.put")?;
        let key = wire.key.map(read_secrets_key).transpose()?;
        Ok(ConfigSet { extent, key, put })
    }
}

impl From<&ConfigSet> for v1::Configs {
    fn from(set: &ConfigSet) -> v1::Configs {
        let remove = match &set.extent {
            Extent::Complete => Vec::new(),
            Extent::Changes { remove } => remove.write(),
        };

        v1::Configs {
            complete: set.extent == Extent::Complete,
            key: set.key.as_ref().map(|it| it.reveal().to_vec()),
            put: set.put.write(),
            remove,
        }
    }
}

/// Checks the length of the cluster's key for secrets.
pub fn read_secrets_key(bytes: Vec<u8>) -> Result<Secret, Malformed> {
    let length = bytes.len();
    if length != SECRETS_KEY_BYTES {
        let reason = format!("{length} bytes where {SECRETS_KEY_BYTES} are expected");
        return Err(Malformed::because("configs.key", reason));
    }
    Ok(Secret::new(bytes))
}
