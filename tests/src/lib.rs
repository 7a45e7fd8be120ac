//! Helpers for the system tests: clusters of simulated hosts, test images, and disk faults.

pub mod browser;
pub mod calls;
pub mod cluster;
pub mod counters;
pub mod database;
pub mod disk;
pub mod domains;
pub mod hosts;
pub mod images;
pub mod ledger;
pub mod registry;
pub mod terminal;
pub mod torture;
