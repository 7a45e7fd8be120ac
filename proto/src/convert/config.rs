//! Configs and secrets.

use super::Malformed;
use super::field::{Field, enums, nested, same_messages};
use crate::v1;
use common::ConfigId;
use common::config::{
    Blob, ConfigContent, ConfigKind, ConfigRef, ConfigSet, DeliveredConfig, Extent, NewConfig,
    SECRETS_KEY_BYTES,
};
use common::secret::Secret;
use common::status::config::ConfigView;
use std::fmt;

same_messages! {
    "config_ref": ConfigRef;
    "config": ConfigView;
}

enums! {
    "config.kind": v1::ConfigKind = ConfigKind { Config Secret Files InitialData Variables }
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
    NewConfig ConfigView GetSealingKeyResponse Configs DeliveredConfig MapUpdate UnlockKey
    CheckLoginRequest SealedLogin BuildOptions Backup SecretBytes CertifiedKey Piece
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
    NewConfig = NewConfig { name = name, labels = labels, stack = stack, digest = digest }
    DeliveredConfig = DeliveredConfig { file = id, name = name }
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
