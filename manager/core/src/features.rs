//! The decisions of features that the leader's state machine does not drive.
//!
//! The driver in `background` calls those that work by themselves, and `manager/src/features/` the
//! others. None of them is needed to keep tasks running.

pub mod alert_monitor;
pub mod backups;
pub mod builders;
pub mod compose_takeovers;
pub mod deliveries;
pub mod deployments;
pub mod domains;
pub mod forecast;
pub mod git;
pub mod image_search;
pub mod log_reader;
pub mod prefetch;
pub mod spare_copies;
pub mod split_brain;
pub mod update_check;
