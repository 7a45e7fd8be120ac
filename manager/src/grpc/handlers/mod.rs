//! The handlers of the calls.

pub(crate) mod alerts;
pub(crate) mod autolock;
pub(crate) mod autoscaling;
pub(crate) mod ca;
pub(crate) mod ca_rotation;
pub(crate) mod configs;
pub(crate) mod control;
pub(crate) mod dashboard;
pub(crate) mod dispatcher;
pub(crate) mod events;
pub(crate) mod image_updates;
pub(crate) mod images;
pub(crate) mod networks;
pub(crate) mod operators;
pub(crate) mod raft;
pub(crate) mod rebalancing;
pub(crate) mod registries;
pub(crate) mod schedule;
pub(crate) mod stacks;
pub(crate) mod status;
pub(crate) mod status_stream;
pub(crate) mod volumes;
