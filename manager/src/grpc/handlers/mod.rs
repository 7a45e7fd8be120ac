//! The handlers of the calls. Each takes the context and the request, converts the request, calls a
//! feature or reads the state, and converts the result.

pub(super) mod addresses;
pub(super) mod alerts;
pub(super) mod autolock;
pub(super) mod backups;
pub(super) mod ca;
pub(super) mod commands;
pub(super) mod configs;
mod convert;
pub(super) mod dashboard;
pub(super) mod dispatcher;
pub(super) mod doctor;
pub(super) mod domains;
pub(super) mod events;
pub(super) mod forecast;
pub(super) mod git;
pub(super) mod images;
pub(super) mod joining;
pub(super) mod logs;
pub(super) mod networks;
pub(super) mod nodes;
pub(super) mod outdated;
pub(super) mod raft;
pub(super) mod registries;
pub(super) mod services;
pub(super) mod stacks;
pub(super) mod status_stream;
pub(super) mod task_access;
pub(super) mod usage;
pub(super) mod volumes;
