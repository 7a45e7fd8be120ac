//! The features of a manager, each with its operations, its background loop and its state.
//!
//! An operation takes a [`ClusterHandle`](crate::cluster::ClusterHandle) and domain types. It lets
//! `manager_core` decide, and commits the changes. Only features that relay the messages of agents
//! use protobuf types.

pub(crate) mod alerts;
pub mod backup_files;
pub(crate) mod backups;
pub mod ca;
pub mod certificates;
pub(crate) mod commands;
pub(crate) mod compose_takeovers;
mod connection;
pub(crate) mod dashboard;
pub mod demotion;
pub(crate) mod doctor;
pub(crate) mod domains;
pub mod error;
pub(crate) mod events;
pub(crate) mod floating_addresses;
pub(crate) mod forecast;
pub mod git;
pub(crate) mod images;
pub mod joining;
pub mod keys;
pub(crate) mod logs;
pub(crate) mod measurements;
pub mod metrics;
pub(crate) mod registries;
mod retry;
pub(crate) mod split_brain;
pub(crate) mod stacks;
pub(crate) mod task_access;
pub(crate) mod thefts;
pub(crate) mod usage;
