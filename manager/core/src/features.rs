//! The decisions of features that the leader's state machine does not drive.
//!
//! Each has a loop or an operation in `manager/src/features/`, which calls it with the state or
//! with the leader's reported state. None of them is needed to keep tasks running.

pub mod alert_monitor;
pub mod backups;
pub mod builders;
pub mod compose_takeovers;
pub mod deployments;
pub mod domains;
pub mod forecast;
pub mod git;
pub mod image_search;
pub mod log_reader;
pub mod measurements;
pub mod prefetch;
pub mod spare_copies;
pub mod split_brain;
