//! Fields that have another type in protobuf, and macros that convert whole messages.
//!
//! Each macro writes both directions from one list: `TryFrom<v1::X> for X`, which checks the
//! message, and `From<&X> for v1::X`. Both convert field by field with the trait [`Field`], for
//! which the compiler picks the implementation by the two types. A forgotten field is an error.
//!
//! # How to add a field
//!
//! 1. Add it to the struct in `common`, for example `pub start_delay: Duration`.
//! 2. Add it to the message in `proto/skep/v1/`, with a new number and the same name. A duration
//!    or time has the suffix `_millis`: `uint64 start_delay_millis = 9;`.
//! 3. Find the type in this folder. If it is in `same_messages!`, nothing is left to do: `build.rs`
//!    takes the list of fields from the `.proto` file. If it is in `messages!`, add the field to
//!    its list.
//! 4. If the compiler reports that `Field` is not implemented, the field has a new type. Declare
//!    it with one of the macros below.
//! 5. Give the field a value other than its default in the tests (`round_trip.rs` and its
//!    neighbours).
//!
//! # Which macro converts a type
//!
//! | type in `common` | in protobuf | macro |
//! |---|---|---|
//! | struct | message with the same names | `same_messages!` |
//! | struct | message with other names | `messages!` |
//! | enum without values | enum | `enums!` |
//! | enum with values | `oneof` | `oneofs!` |
//! | enum with values | message with only a `oneof of` | `oneofs!` and `oneof_messages!` |
//! | number in a newtype | number | `numbers!` |
//! | type with `FromStr` and `Display` | string | `texts!` |
//! | any other | any | `impl Field`, or `TryFrom` and `From` by hand and `nested!` |
//!
//! `Option`, `Vec`, `BTreeSet`, `BTreeMap`, `Arc` and `Box` of these types need no declaration.

use super::Malformed;
use crate::v1;
use common::backup::{BackupId, Location};
use common::config::{Blob, Digest};
use common::domains::{AllowedClients, DomainName, ForwardAuth, RoutePath};
use common::image::ImageRef;
use common::image::registry::Registry;
use common::network::{PublicKey, Subnet};
use common::secret::Secret;
use common::service::constraint::Constraint;
use common::service::update::Ratio;
use common::stack::git::GitSource;
use common::time::cron::Cron;
use common::time::millis;
use common::{
    ConfigId, Name, NetworkId, NodeId, ServiceId, SnapshotId, TaskId, Timestamp, Version, WallTime,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

/// Converts a value from and to its protobuf type `W`.
pub(super) trait Field<W>: Sized {
    /// `field` is the name for the error.
    fn read(wire: W, field: &'static str) -> Result<Self, Malformed>;
    fn write(&self) -> W;
}

/// Implements `Field` for types that are the same in protobuf.
macro_rules! same {
    ($($type:ty),*) => {$(
        impl Field<$type> for $type {
            fn read(wire: $type, _: &'static str) -> Result<Self, Malformed> {
                Ok(wire)
            }

            fn write(&self) -> $type {
                self.clone()
            }
        }
    )*};
}

same! { bool, f64, i64, u32, u64, String }

/// Implements `Field` for newtypes around a number: `OURS as PROTOBUF`.
macro_rules! numbers {
    ($($ours:ident as $wire:ty,)*) => {$(
        impl Field<$wire> for $ours {
            fn read(wire: $wire, _: &'static str) -> Result<Self, Malformed> {
                Ok($ours(wire))
            }

            fn write(&self) -> $wire {
                self.0
            }
        }
    )*};
}

numbers! {
    ConfigId as u64,
    NetworkId as u64,
    NodeId as u64,
    Ratio as u32,
    SnapshotId as u64,
    ServiceId as u64,
    TaskId as u64,
    Timestamp as u64,
    Version as u64,
    WallTime as u64,
}

/// Implements `Field` for types that are sent as the text that `Display` prints.
macro_rules! texts {
    ($($type:ty),*) => {$(
        impl Field<String> for $type {
            fn read(wire: String, field: &'static str) -> Result<Self, Malformed> {
                wire.parse().map_err(|error| Malformed::because(field, error))
            }

            fn write(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

texts! { Constraint, Cron, ImageRef, IpAddr, Location, Name, Registry, BackupId, Subnet }
texts! { AllowedClients, DomainName, ForwardAuth, Ipv4Addr, RoutePath, GitSource }

impl Field<u64> for Duration {
    fn read(wire_millis: u64, _: &'static str) -> Result<Duration, Malformed> {
        Ok(Duration::from_millis(wire_millis))
    }

    fn write(&self) -> u64 {
        millis(*self)
    }
}

/// A field with the suffix `_nanos` has Docker's type for durations, so that its clients read back
/// exactly what they have written.
impl Field<i64> for Duration {
    fn read(wire_nanos: i64, _: &'static str) -> Result<Duration, Malformed> {
        Ok(Duration::from_nanos(wire_nanos.try_into().unwrap_or(0)))
    }

    fn write(&self) -> i64 {
        self.as_nanos().try_into().unwrap_or(i64::MAX)
    }
}

/// All our 16-bit numbers start at 1: port numbers, node numbers and MTUs.
impl Field<u32> for u16 {
    fn read(wire: u32, field: &'static str) -> Result<u16, Malformed> {
        match u16::try_from(wire) {
            Ok(0) | Err(_) => {
                let reason = format!("{wire} is not a number from 1 to 65535");
                Err(Malformed::because(field, reason))
            }
            Ok(number) => Ok(number),
        }
    }

    fn write(&self) -> u32 {
        u32::from(*self)
    }
}

impl Field<Vec<u8>> for PublicKey {
    fn read(wire: Vec<u8>, field: &'static str) -> Result<PublicKey, Malformed> {
        read_32_bytes(&wire, field).map(PublicKey)
    }

    fn write(&self) -> Vec<u8> {
        self.0.to_vec()
    }
}

impl Field<Vec<u8>> for Digest {
    fn read(wire: Vec<u8>, field: &'static str) -> Result<Digest, Malformed> {
        read_32_bytes(&wire, field).map(Digest)
    }

    fn write(&self) -> Vec<u8> {
        self.0.to_vec()
    }
}

fn read_32_bytes(wire: &[u8], field: &'static str) -> Result<[u8; 32], Malformed> {
    let Ok(bytes) = wire.try_into() else {
        let reason = format!("{} bytes, not 32", wire.len());
        return Err(Malformed::because(field, reason));
    };
    Ok(bytes)
}

impl Field<Vec<u8>> for Blob {
    fn read(wire: Vec<u8>, _: &'static str) -> Result<Blob, Malformed> {
        Ok(Blob::from(wire))
    }

    fn write(&self) -> Vec<u8> {
        self.bytes().to_vec()
    }
}

impl Field<Vec<u8>> for Secret {
    fn read(wire: Vec<u8>, _: &'static str) -> Result<Secret, Malformed> {
        Ok(Secret::new(wire))
    }

    fn write(&self) -> Vec<u8> {
        self.reveal().to_vec()
    }
}

impl Field<v1::StringList> for Vec<String> {
    fn read(wire: v1::StringList, _: &'static str) -> Result<Self, Malformed> {
        Ok(wire.words)
    }

    fn write(&self) -> v1::StringList {
        v1::StringList {
            words: self.clone(),
        }
    }
}

impl<W, T: Field<W>> Field<Option<W>> for Option<T> {
    fn read(wire: Option<W>, field: &'static str) -> Result<Self, Malformed> {
        wire.map(|it| T::read(it, field)).transpose()
    }

    fn write(&self) -> Option<W> {
        self.as_ref().map(T::write)
    }
}

/// Implements `Field` for pointers, which protobuf does not see.
macro_rules! pointers {
    ($($pointer:ident),*) => {$(
        impl<W, T: Field<W>> Field<W> for $pointer<T> {
            fn read(wire: W, field: &'static str) -> Result<Self, Malformed> {
                T::read(wire, field).map($pointer::new)
            }

            fn write(&self) -> W {
                T::write(self)
            }
        }
    )*};
}

pointers! { Arc, Box }

impl<W, T: Field<W>> Field<Vec<W>> for Vec<T> {
    fn read(wire: Vec<W>, field: &'static str) -> Result<Self, Malformed> {
        wire.into_iter().map(|it| T::read(it, field)).collect()
    }

    fn write(&self) -> Vec<W> {
        self.iter().map(T::write).collect()
    }
}

impl<W, T: Field<W> + Ord> Field<Vec<W>> for BTreeSet<T> {
    fn read(wire: Vec<W>, field: &'static str) -> Result<Self, Malformed> {
        wire.into_iter().map(|it| T::read(it, field)).collect()
    }

    fn write(&self) -> Vec<W> {
        self.iter().map(T::write).collect()
    }
}

impl<WireKey, WireValue, K, V> Field<BTreeMap<WireKey, WireValue>> for BTreeMap<K, V>
where
    WireKey: Ord,
    K: Field<WireKey> + Ord,
    V: Field<WireValue>,
{
    fn read(wire: BTreeMap<WireKey, WireValue>, field: &'static str) -> Result<Self, Malformed> {
        let read_entry = |(key, value)| {
            let key = K::read(key, field)?;
            let value = V::read(value, field)?;
            Ok((key, value))
        };
        wire.into_iter().map(read_entry).collect()
    }

    fn write(&self) -> BTreeMap<WireKey, WireValue> {
        self.iter()
            .map(|(key, value)| (key.write(), value.write()))
            .collect()
    }
}

/// Converts an enum from its number. A newer version of skep can send unknown numbers.
pub(super) fn read_enum<W, T>(number: i32, field: &'static str) -> Result<T, Malformed>
where
    W: TryFrom<i32>,
    T: TryFrom<W, Error = Malformed>,
{
    let Ok(wire) = W::try_from(number) else {
        let reason =
            format!("unknown value {number}: the other side may run a newer version of skep");
        return Err(Malformed::because(field, reason));
    };

    // Several fields can have the same enum, so the error gets the name of this one.
    T::try_from(wire).map_err(|error| Malformed { field, ..error })
}

/// Converts a message with `TryFrom`, or with `From` if it cannot be malformed.
pub(super) fn read_message<W, T>(wire: W) -> Result<T, Malformed>
where
    T: TryFrom<W>,
    Malformed: From<T::Error>,
{
    Ok(T::try_from(wire)?)
}

/// Implements `Field<Option<W>>`. In proto3, messages and `optional` enums can be missing:
/// `default` accepts that.
macro_rules! if_missing {
    ($wire:ty, $ours:ty) => {
        $crate::convert::field::if_missing! {
            $wire, $ours, |field| Err($crate::convert::Malformed::missing(field))
        }
    };
    (default $wire:ty, $ours:ty) => {
        $crate::convert::field::if_missing! { $wire, $ours, |_| Ok(<$ours>::default()) }
    };
    ($wire:ty, $ours:ty, $missing:expr) => {
        impl $crate::convert::field::Field<Option<$wire>> for $ours {
            fn read(
                wire: Option<$wire>,
                field: &'static str,
            ) -> Result<Self, $crate::convert::Malformed> {
                let missing: fn(&'static str) -> Result<Self, $crate::convert::Malformed> =
                    $missing;

                match wire {
                    Some(value) => Self::read(value, field),
                    None => missing(field),
                }
            }

            fn write(&self) -> Option<$wire> {
                Some(self.write())
            }
        }
    };
}

/// Makes a message with `From` and `TryFrom` usable as a field of other messages.
macro_rules! nested {
    ($($default:ident)? : $wire:ty, $ours:ty) => {
        impl $crate::convert::field::Field<$wire> for $ours {
            fn read(wire: $wire, _: &'static str) -> Result<Self, $crate::convert::Malformed> {
                $crate::convert::field::read_message(wire)
            }

            fn write(&self) -> $wire {
                self.into()
            }
        }
        $crate::convert::field::if_missing! { $($default)? $wire, $ours }
    };
}

/// Converts messages: `"name for errors": MESSAGE = TYPE { fields, our name = protobuf name }`.
/// After a semicolon follows a field that protobuf does not have. `default` allows that the message
/// is missing.
macro_rules! messages {
    ($(
        $($default:ident)? $name:literal: $wire:path = $ours:path {
            $($same:ident)* $(, $field:ident = $theirs:ident)* $(; $fixed:ident: $value:expr)?
        }
    )*) => {$(
        impl TryFrom<$wire> for $ours {
            type Error = $crate::convert::Malformed;

            fn try_from(wire: $wire) -> Result<Self, Self::Error> {
                use $crate::convert::field::Field;
                Ok(Self {
                    $($same: Field::read(wire.$same, concat!($name, ".", stringify!($same)))?,)*
                    $($field: Field::read(wire.$theirs, concat!($name, ".", stringify!($field)))?,)*
                    $($fixed: $value,)?
                })
            }
        }

        impl From<&$ours> for $wire {
            fn from(ours: &$ours) -> Self {
                use $crate::convert::field::Field;
                Self {
                    $($same: Field::write(&ours.$same),)*
                    $($theirs: Field::write(&ours.$field),)*
                }
            }
        }

        $crate::convert::field::nested! { $($default)? : $wire, $ours }
    )*};
}

include!(concat!(env!("OUT_DIR"), "/with_fields.rs"));

/// Like `messages!`, if the type and its fields have the same names as in the `.proto` file, except
/// for the suffix `_millis`: `"name for errors": TYPE;`.
macro_rules! same_messages {
    ($($($default:ident)? $name:literal: $type:ident;)*) => {$(
        $crate::convert::field::with_fields! {
            $type, $($default)? $name: $crate::v1::$type = $type
        }
    )*};
}

/// Converts enums with the same variants: `"name for errors": PROTOBUF = OURS { variants }`.
/// `default` allows that the value is missing.
macro_rules! enums {
    ($($($default:ident)? $name:literal: $wire:path = $ours:path { $($variant:ident)* })*) => {$(
        impl TryFrom<$wire> for $ours {
            type Error = $crate::convert::Malformed;

            fn try_from(wire: $wire) -> Result<Self, Self::Error> {
                use $wire as Wire;
                match wire {
                    Wire::Unspecified => {
                        Err($crate::convert::Malformed::because($name, "it is not specified"))
                    }
                    $(Wire::$variant => Ok(Self::$variant),)*
                }
            }
        }

        impl From<$ours> for $wire {
            fn from(ours: $ours) -> Self {
                use $ours as Ours;
                match ours {
                    $(Ours::$variant => Self::$variant,)*
                }
            }
        }

        impl $crate::convert::field::Field<i32> for $ours {
            fn read(wire: i32, field: &'static str) -> Result<Self, $crate::convert::Malformed> {
                $crate::convert::field::read_enum::<$wire, Self>(wire, field)
            }

            fn write(&self) -> i32 {
                <$wire>::from(*self).into()
            }
        }

        $crate::convert::field::if_missing! { $($default)? i32, $ours }
    )*};
}

/// Converts enums with values (`oneof`): `PROTOBUF = OURS { [variant] = [variant] names; }`. The
/// names are the fields that both patterns contain.
macro_rules! oneofs {
    ($($wire:path = $ours:path {
        $([$($theirs:tt)*] = [$($variant:tt)*] $($field:ident)*;)*
    })*) => {$(
        impl $crate::convert::field::Field<$wire> for $ours {
            fn read(wire: $wire, name: &'static str) -> Result<Self, $crate::convert::Malformed> {
                use $wire as Wire;

                // A `oneof` whose variants have no values does not use the name.
                let _ = name;
                Ok(match wire {$(
                    Wire::$($theirs)* => {
                        $(let $field = $crate::convert::field::Field::read($field, name)?;)*
                        Self::$($variant)*
                    }
                )*})
            }

            fn write(&self) -> $wire {
                use $ours as Ours;
                use $wire as Wire;
                match self {$(
                    Ours::$($variant)* => {
                        $(let $field = $crate::convert::field::Field::write($field);)*
                        Wire::$($theirs)*
                    }
                )*}
            }
        }

        $crate::convert::field::if_missing! { $wire, $ours }
    )*};
}

/// Converts messages that contain only a `oneof` with the name `of`.
macro_rules! oneof_messages {
    ($($($default:ident)? $name:literal: $wire:path = $ours:path;)*) => {$(
        impl TryFrom<$wire> for $ours {
            type Error = $crate::convert::Malformed;

            fn try_from(wire: $wire) -> Result<Self, Self::Error> {
                $crate::convert::field::Field::read(wire.of, $name)
            }
        }

        impl From<&$ours> for $wire {
            fn from(ours: &$ours) -> Self {
                Self { of: $crate::convert::field::Field::write(ours) }
            }
        }

        $crate::convert::field::nested! { $($default)? : $wire, $ours }
    )*};
}

pub(super) use {
    enums, if_missing, messages, nested, oneof_messages, oneofs, same_messages, with_fields,
};
