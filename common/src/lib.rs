//! Domain types of skep: services, tasks, nodes, networks, volumes, configs and secrets.
//!
//! This crate is pure: no IO, no clock, no randomness, no async. Every other crate may use it.

// Only in crates that match on our own enums: foreign enums often need a wildcard arm.
#![deny(clippy::wildcard_enum_match_arm)]

#[macro_use]
mod macros;

pub mod alert;
pub mod assignment;
pub mod automation;
pub mod backoff;
pub mod calendar;
pub mod cluster;
pub mod config;
pub mod constraint;
pub mod container;
pub mod cron;
pub mod event;
pub mod id;
pub mod image;
pub mod lease;
pub mod load;
pub mod metrics;
pub mod name;
pub mod network;
pub mod node;
pub mod placeholder;
pub mod platform;
pub mod registry;
pub mod resources;
pub mod secret;
pub mod service;
pub mod stack;
pub mod status;
pub mod tar;
pub mod task;
pub mod time;
pub mod token;
pub mod units;
pub mod update;
pub mod volume;

pub use id::{
    ClusterId, ConfigId, IdGen, NetworkId, NodeId, OperatorId, ServiceId, TaskId, Version,
};
pub use name::Name;
pub use time::{Stamp, Timestamp, WallTime};
