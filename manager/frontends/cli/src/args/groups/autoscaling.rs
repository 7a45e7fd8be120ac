//! The flags of autoscaling.

use super::{set, set_option};
use crate::args::{Invalid, headings};
use clap::Args;
use common::formats::units::parse_duration;
use common::service::ServiceSpec;
use common::service::autoscaling::{Autoscale, parse_percent, parse_rate};
use std::time::Duration;

#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = headings::AUTOSCALING)]
pub(crate) struct AutoscaleFlags {
    /// Maximum number of replicas; 0 turns autoscaling off
    #[arg(long, value_name = "NUMBER")]
    scale_max: Option<u32>,
    /// Minimum number of replicas [default: 1]
    #[arg(long, value_name = "NUMBER")]
    scale_min: Option<u32>,
    /// Target CPU usage per task, as a percentage of --limit-cpu. If there is no limit, skep uses
    /// --reserve-cpu. If neither is set, it uses one core
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    scale_cpu: Option<u32>,
    /// Target load per task, in requests per second, such as 50. Without a domain, skep counts new
    /// TCP connections
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    scale_requests: Option<u32>,
    /// How long the load must be low before a replica is removed [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    scale_down_delay: Option<Duration>,
}

impl AutoscaleFlags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), Invalid> {
        if *self == AutoscaleFlags::default() {
            return Ok(());
        }
        if self.scale_max == Some(0) {
            spec.autoscale = None;
            return Ok(());
        }
        if self.scale_max.is_none() && spec.autoscale.is_none() {
            return Err(Invalid::Requires {
                given: "autoscaling",
                required: "--scale-max",
            });
        }

        let policy: &mut Autoscale = spec.autoscale.get_or_insert_default();
        set(&mut policy.min, &self.scale_min);
        set(&mut policy.max, &self.scale_max);
        set(&mut policy.down_delay, &self.scale_down_delay);
        set_option(&mut policy.cpu_percent, &self.scale_cpu);
        set_option(&mut policy.requests, &self.scale_requests);
        Ok(())
    }
}
