//! Sends alerts to their receivers. `manager_core::features::{alert_monitor, deliveries}` decide
//! when an alert fires, and when it is sent.

mod delivery;
mod error;
mod http;
pub(crate) mod receivers;

pub(super) use delivery::deliver;
