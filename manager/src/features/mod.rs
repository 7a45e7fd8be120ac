//! The features of a manager, as far as they need IO.
//!
//! `manager_core` decides. `commands` carries out what users ask for, and `background` what the
//! leader does by itself; the other modules ask nodes and other machines for them. Only those that
//! talk to agents use protobuf types.

pub(crate) mod alerts;
pub(crate) mod background;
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
pub mod metrics;
pub(crate) mod registries;
mod retry;
mod split_brain;
pub(crate) mod task_access;
mod thefts;
pub(crate) mod usage;
