//! The features of a manager.

pub(crate) mod alerts;
pub mod backups;
pub mod ca;
pub mod certificates;
pub(crate) mod dry_run;
pub(crate) mod images;
pub(crate) mod logs;
pub mod metrics;
pub(crate) mod network_checks;
pub(crate) mod risks;
pub(crate) mod task_access;
pub(crate) mod time_zones;
pub(crate) mod usage;
