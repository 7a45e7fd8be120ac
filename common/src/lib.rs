//! Domain types of skep: services, tasks, nodes, networks, volumes, configs and secrets.
//!
//! This crate is pure: no IO, no clock, no randomness, no async. Every other crate may use it.

// Only crates that match on our own enums deny this, because foreign enums often need a wildcard
// arm.
#![deny(clippy::wildcard_enum_match_arm)]

#[macro_use]
mod macros;

pub mod backup;
pub mod cluster;
pub mod command;
pub mod config;
pub mod container;
pub mod doctor;
pub mod domains;
pub mod file_tree;
pub mod forecast;
pub mod formats;
pub mod id;
pub mod image;
pub mod name;
pub mod network;
pub mod node;
pub mod secret;
pub mod service;
pub mod stack;
pub mod status;
pub mod task;
pub mod time;
pub mod volume;

pub use id::{
    ClusterId, ConfigId, IdGen, NetworkId, NodeId, ServiceId, SnapshotId, TaskId, Version,
};
pub use name::Name;
pub use time::{Stamp, Timestamp, WallTime};
