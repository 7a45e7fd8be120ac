//! Conversions between protobuf messages and the types in `common`.
//!
//! They check every message: enums have a known value, required fields exist, and strings are
//! valid. Other modules do not need protobuf types. `field.rs` explains how to add a field.

mod alert;
mod autoscaling;
mod backup;
mod command;
mod config;
mod container;
mod doctor;
mod domains;
mod field;
mod forecast;
mod load;
mod map;
mod network;
mod node;
mod rebalancing;
mod replication;
mod schedule;
mod service;
mod stack;
mod status;
mod task;
mod task_frames;
mod views;
mod volume;

#[cfg(test)]
mod command_round_trip;
#[cfg(test)]
mod config_round_trip;
#[cfg(test)]
mod map_round_trip;
#[cfg(test)]
mod network_round_trip;
#[cfg(test)]
mod round_trip;

pub use config::read_secrets_key;
pub use node::availability;

use crate::v1;
use common::node::resources::Resources;
use common::{Stamp, Timestamp, WallTime};
use field::{nested, same_messages};
use std::fmt::Display;

/// An invalid message, or one that this version does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct Malformed {
    pub field: &'static str,
    pub reason: String,
}

impl Malformed {
    pub(crate) fn because(field: &'static str, reason: impl Display) -> Malformed {
        Malformed {
            field,
            reason: reason.to_string(),
        }
    }

    fn missing(field: &'static str) -> Malformed {
        Malformed::because(field, "it is missing")
    }

    fn removals(field: &'static str) -> Malformed {
        Malformed::because(field, "a complete set cannot have removals")
    }
}

impl From<Malformed> for tonic::Status {
    fn from(error: Malformed) -> tonic::Status {
        tonic::Status::invalid_argument(error.to_string())
    }
}

impl From<!> for Malformed {
    fn from(never: !) -> Malformed {
        match never {}
    }
}

impl From<v1::Stamp> for Stamp {
    fn from(wire: v1::Stamp) -> Stamp {
        Stamp {
            at: Timestamp(wire.at_millis),
            wall: WallTime(wire.wall_millis),
        }
    }
}

impl From<&Stamp> for v1::Stamp {
    fn from(stamp: &Stamp) -> v1::Stamp {
        v1::Stamp {
            at_millis: stamp.at.0,
            wall_millis: stamp.wall.0,
        }
    }
}

nested! { : v1::Stamp, Stamp }

same_messages! {
    default "resources": Resources;
}
