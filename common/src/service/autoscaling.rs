//! Autoscaling: the leader sets the number of a service's replicas by their load.

use crate::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const SCALE_DOWN_DELAY_DEFAULT: Duration = Duration::from_secs(300);

/// The limits and targets of autoscaling. A target is the average load that a task should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoscale {
    pub min: u32,
    pub max: u32,
    /// A percentage of the CPU limit, or else of the reservation, or else of one core.
    pub cpu_percent: Option<u32>,
    /// Requests per second to its domains, or new TCP connections if it has none.
    pub requests: Option<u32>,
    /// How long fewer replicas must have been enough, before one is removed.
    pub down_delay: Duration,
}

/// What the autoscaler has decided so far. It is replicated, so a new leader continues from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoscalingState {
    /// A user has scaled the service, so the autoscaler leaves it alone.
    pub is_paused: bool,
    /// The number of replicas that the load needs, if the nodes have no room for as many.
    pub replicas_wanted: Option<u32>,
    pub scaled_at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTarget {
    #[error("`{0}` is not a percentage such as 60%")]
    NotAPercentage(String),
    #[error("`{0}` is not a rate such as 50/s")]
    NotARate(String),
}

impl Default for Autoscale {
    fn default() -> Autoscale {
        Autoscale {
            min: 1,
            max: 0,
            cpu_percent: None,
            requests: None,
            down_delay: SCALE_DOWN_DELAY_DEFAULT,
        }
    }
}

impl AutoscalingState {
    pub fn is_unused(&self) -> bool {
        *self == AutoscalingState::default()
    }
}

/// Parses `60%` or `60`.
pub fn parse_percent(text: &str) -> Result<u32, InvalidTarget> {
    let number = text.trim_suffix('%').trim().parse();
    number.map_err(|_| InvalidTarget::NotAPercentage(text.to_owned()))
}

/// Parses `50/s` or `50`.
pub fn parse_rate(text: &str) -> Result<u32, InvalidTarget> {
    let number = text.trim_suffix("/s").trim().parse();
    number.map_err(|_| InvalidTarget::NotARate(text.to_owned()))
}
