//! The flags that set the standbys of a volume.

use super::choices::choice;
use clap::Args;
use common::formats::units::parse_duration;
use common::volume::standby::{FailoverMode, StandbyPolicyUpdate};
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct StandbyFlags {
    /// Number of other nodes that keep a standby copy; 0 turns standbys off
    #[arg(long = "standby", value_name = "COPIES")]
    copies: Option<u32>,
    /// Time between two syncs of a standby, at least 2s (default 1m)
    #[arg(long = "standby-every", value_name = "DURATION", value_parser = parse_duration)]
    every: Option<Duration>,
    /// Longest time for which a sync may freeze the tasks (default 1s)
    #[arg(long = "standby-max-pause", value_name = "DURATION", value_parser = parse_duration)]
    max_pause: Option<Duration>,
    /// Who decides that a standby takes over: manual (default) or auto
    #[arg(long, value_name = "MODE", value_parser = choice(FailoverMode::VALUES))]
    failover: Option<FailoverMode>,
    /// Time for which the primary must be down before an automatic failover (default 2m)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    failover_after: Option<Duration>,
    /// No automatic failover loses the changes of more than this time (default: the time between
    /// two syncs, and 10m)
    #[arg(long = "failover-max-loss", value_name = "DURATION", value_parser = parse_duration)]
    max_loss: Option<Duration>,
    /// Remove the settings for standbys, so that the cluster's default applies
    #[arg(long = "standby-reset")]
    #[arg(conflicts_with_all = ["copies", "every", "max_pause", "failover", "failover_after", "max_loss"])]
    pub(crate) is_reset: bool,
}

impl StandbyFlags {
    /// Returns `None` if no setting is given.
    pub(crate) fn update(&self) -> Option<StandbyPolicyUpdate> {
        let update = StandbyPolicyUpdate {
            copies: self.copies,
            every: self.every,
            max_pause: self.max_pause,
            failover: self.failover,
            failover_after: self.failover_after,
            max_loss: self.max_loss,
        };
        (update != StandbyPolicyUpdate::default()).then_some(update)
    }
}
