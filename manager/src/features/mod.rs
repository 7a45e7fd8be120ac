//! The features of a manager, each with its operations, its background loop and its state.
//!
//! An operation takes a [`ClusterHandle`](crate::cluster::ClusterHandle) and domain types. It lets
//! `manager_core` decide, and commits the changes. Only features that relay the messages of agents
//! use protobuf types.

pub(crate) mod alerts;
pub(crate) mod autolock;
pub(crate) mod autoscaling;
pub mod backup_files;
pub(crate) mod backups;
pub mod ca;
pub mod certificates;
pub(crate) mod compose_takeovers;
pub(crate) mod configs;
mod connection;
pub(crate) mod dashboard;
pub mod demotion;
pub(crate) mod doctor;
pub(crate) mod domains;
pub(crate) mod dry_run;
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
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod registries;
pub(crate) mod replications;
pub(crate) mod reported_risks;
mod retry;
pub(crate) mod risks;
pub(crate) mod schedule;
pub(crate) mod services;
pub(crate) mod split_brain;
pub(crate) mod stacks;
pub(crate) mod task_access;
pub(crate) mod thefts;
mod time_zones;
pub(crate) mod usage;
pub(crate) mod volumes;
