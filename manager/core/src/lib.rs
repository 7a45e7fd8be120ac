//! The manager's decision logic as pure functions: cluster state in, changes out.
//!
//! This crate does no IO, reads no clock, uses no random numbers and has no async code. Time and
//! IDs are arguments, and every result has a defined order. Only [`state::State::apply`] changes
//! [`state::State`].

// Only crates that match on no third-party enums deny this, because those enums need wildcard arms.
#![deny(clippy::wildcard_enum_match_arm)]

pub mod background;
pub mod commands;
pub mod features;
pub mod leader;
pub mod planner;
pub mod requests;
pub mod state;
pub mod status;
