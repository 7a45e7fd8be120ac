//! The agent's decisions, without IO, clock, random numbers and async: the crate `agent` passes
//! events in, carries out the returned actions and passes their results back.

// Only this crate and other pure crates deny it: they match on their own enums only.
#![deny(clippy::wildcard_enum_match_arm)]

pub mod compose_duplicates;
pub mod container;
pub mod distance;
pub mod dns;
pub mod doctor;
pub mod engine_health;
pub mod floating;
pub mod foreign_data;
pub mod health;
pub mod lease;
pub mod leased_state;
pub mod manager_selector;
pub mod network;
pub mod offline;
pub mod pace;
pub mod peers;
pub mod proxy;
pub mod readiness;
pub mod replication;
pub mod reports;
pub mod start_check;
pub mod task_machine;
pub mod usage;
pub mod worker;
