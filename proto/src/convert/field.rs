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
//! | any other | any | `fields!`, or `TryFrom` and `From` by hand and `nested!` |
//!
//! `Option`, `Vec`, `BTreeSet`, `BTreeMap`, `Arc` and `Box` of these types need no declaration.

use super::Malformed;
use crate::v1;
use common::config::{Blob, Digest};
use common::image::ImageRef;
use common::network::{PublicKey, Subnet};
use common::service::constraint::Constraint;
use common::service::update::Ratio;
use common::time::cron::Cron;
use common::time::millis;
use common::{ConfigId, Name, NetworkId, NodeId, ServiceId, TaskId, Timestamp, Version, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Converts a value from and to its protobuf type `W`.
pub(super) trait Field<W>: Sized {
    /// `field` is the name for the error.
    fn read(wire: W, field: &'static str) -> Result<Self, Malformed>;
    fn write(&self) -> W;
}

/// Implements `Field`: `OURS as PROTOBUF: |value, name for errors| read, |value| write;`.
macro_rules! fields {
    ($(
        $ours:ty as $wire:ty: |$in:pat_param, $name:pat_param| $read:expr, |$out:ident| $write:expr;
    )*) => {$(
        impl $crate::convert::field::Field<$wire> for $ours {
            fn read(
                $in: $wire,
                $name: &'static str,
            ) -> Result<Self, $crate::convert::Malformed> {
                $read
            }
            fn write(&self) -> $wire {
                let $out = self;
                $write
            }
        }
    )*};
}

macro_rules! same {
    ($($type:ty)*) => { fields! { $($type as $type: |wire, _| Ok(wire), |it| it.clone();)* } };
}
same! { bool i64 u32 u64 String }

macro_rules! numbers {
    ($($ours:ident: $wire:ty)*) => {
        fields! { $($ours as $wire: |wire, _| Ok($ours(wire)), |it| it.0;)* }
    };
}
numbers! {
    ConfigId: u64 NetworkId: u64 NodeId: u64 ServiceId: u64 TaskId: u64
    Timestamp: u64 Version: u64 WallTime: u64 Ratio: u32
}

macro_rules! texts {
    ($($type:ty)*) => {
        fields! {$(
            $type as String:
                |wire, field| wire.parse().map_err(|error| Malformed::because(field, error)),
                |it| it.to_string();
        )*}
    };
}
texts! { Constraint Cron ImageRef IpAddr Name Subnet }

fields! {
    Duration as u64: |wire, _| Ok(Duration::from_millis(wire)), |it| millis(*it);
    // All our 16-bit numbers start at 1: port numbers, node numbers and MTUs.
    u16 as u32:
        |wire, field| u16::try_from(wire).ok().filter(|it| *it > 0).ok_or_else(|| {
            Malformed::because(field, format!("{wire} is not a number from 1 to 65535"))
        }),
        |it| (*it).into();
    PublicKey as Vec<u8>:
        |wire, field| read_32_bytes(&wire, field).map(PublicKey), |it| it.0.to_vec();
    Digest as Vec<u8>: |wire, field| read_32_bytes(&wire, field).map(Digest), |it| it.0.to_vec();
    Blob as Vec<u8>: |wire, _| Ok(Blob::from(wire)), |it| it.bytes().to_vec();
    Vec<String> as v1::StringList:
        |wire, _| Ok(wire.words), |it| v1::StringList { words: it.clone() };
}

fn read_32_bytes(wire: &[u8], field: &'static str) -> Result<[u8; 32], Malformed> {
    let wrong = |_| Malformed::because(field, format!("{} bytes, not 32", wire.len()));
    wire.try_into().map_err(wrong)
}

impl<W, T: Field<W>> Field<Option<W>> for Option<T> {
    fn read(wire: Option<W>, field: &'static str) -> Result<Self, Malformed> {
        wire.map(|it| T::read(it, field)).transpose()
    }
    fn write(&self) -> Option<W> {
        self.as_ref().map(T::write)
    }
}

macro_rules! pointers {
    ($($pointer:ident)*) => {$(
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
pointers! { Arc Box }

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

impl<A: Ord, B, K: Field<A> + Ord, V: Field<B>> Field<BTreeMap<A, B>> for BTreeMap<K, V> {
    fn read(wire: BTreeMap<A, B>, field: &'static str) -> Result<Self, Malformed> {
        wire.into_iter()
            .map(|(key, it)| Ok((K::read(key, field)?, V::read(it, field)?)))
            .collect()
    }
    fn write(&self) -> BTreeMap<A, B> {
        self.iter()
            .map(|(key, it)| (key.write(), it.write()))
            .collect()
    }
}

/// Converts an enum from its number. A newer version of skep can send unknown numbers.
pub(super) fn read_enum<W, T>(number: i32, field: &'static str) -> Result<T, Malformed>
where
    W: TryFrom<i32>,
    T: TryFrom<W, Error = Malformed>,
{
    let unknown = |_| {
        let reason = "the other side may run a newer version of skep";
        Malformed::because(field, format!("unknown value {number}: {reason}"))
    };
    T::try_from(W::try_from(number).map_err(unknown)?).map_err(|it| Malformed { field, ..it })
}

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
                wire.map_or_else(|| missing(field), |it| Self::read(it, field))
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
    ($($name:literal: $wire:path = $ours:path;)*) => {$(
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

        $crate::convert::field::nested! { : $wire, $ours }
    )*};
}

pub(super) use {
    enums, fields, if_missing, messages, nested, oneof_messages, oneofs, same_messages, with_fields,
};
