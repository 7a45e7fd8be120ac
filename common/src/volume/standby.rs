//! The settings of standbys: copies of a volume on other nodes, which can replace its primary.

use crate::formats::units::display_duration;
use crate::task::lease::{LEASE, MARGIN};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

const COPIES_MAX: u32 = 8;
const EVERY_MIN: Duration = Duration::from_secs(2);
const MAX_PAUSE_MIN: Duration = Duration::from_millis(10);
/// In a longer pause, health checks and the clients of most programs would give up.
pub const MAX_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The default of `max_loss` is the interval, and this much for transfers and restarts.
const LOSS_BEYOND_INTERVAL: Duration = Duration::from_secs(600);

/// How many standbys a volume has, how often they sync, and when one replaces the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyPolicy {
    /// How many other nodes keep a standby. 0 turns standbys off.
    pub copies: u32,
    /// How often a standby is brought up to date.
    pub every: Duration,
    /// How long the writers may be frozen, so that the copy is consistent.
    pub max_pause: Duration,
    pub failover: FailoverMode,
    /// How long the primary must be down before an automatic failover. A reboot loses nothing, and
    /// a failover does.
    pub failover_after: Duration,
    /// No standby takes over automatically that was further behind. See [`Self::loss_limit`].
    pub max_loss: Option<Duration>,
}

/// The settings of a standby policy that a user gives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StandbyPolicyUpdate {
    pub copies: Option<u32>,
    pub every: Option<Duration>,
    pub max_pause: Option<Duration>,
    pub failover: Option<FailoverMode>,
    pub failover_after: Option<Duration>,
    pub max_loss: Option<Duration>,
}

string_enum! {
    /// Who decides that a standby replaces the primary.
    pub enum FailoverMode {
        Manual = "manual",
        Auto = "auto",
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadStandbyPolicy {
    #[error("a volume can have at most {COPIES_MAX} standbys")]
    TooManyCopies,
    #[error(
        "the interval of a standby must be at least {}",
        display_duration(EVERY_MIN)
    )]
    IntervalTooShort,
    #[error(
        "the longest pause must be between {} and {}",
        display_duration(MAX_PAUSE_MIN),
        display_duration(MAX_PAUSE_MAX)
    )]
    Pause,
    #[error(
        "the largest loss must be longer than the interval, or most failovers would be refused"
    )]
    LossWithinInterval,
}

impl Default for StandbyPolicy {
    fn default() -> StandbyPolicy {
        StandbyPolicy {
            copies: 1,
            every: Duration::from_secs(60),
            max_pause: Duration::from_secs(1),
            failover: FailoverMode::Manual,
            failover_after: Duration::from_secs(120),
            max_loss: None,
        }
    }
}

impl StandbyPolicy {
    pub fn off() -> StandbyPolicy {
        StandbyPolicy {
            copies: 0,
            ..StandbyPolicy::default()
        }
    }

    pub fn check(&self) -> Result<(), BadStandbyPolicy> {
        if self.copies > COPIES_MAX {
            return Err(BadStandbyPolicy::TooManyCopies);
        }
        if self.every < EVERY_MIN {
            return Err(BadStandbyPolicy::IntervalTooShort);
        }
        if !(MAX_PAUSE_MIN..=MAX_PAUSE_MAX).contains(&self.max_pause) {
            return Err(BadStandbyPolicy::Pause);
        }
        if self.loss_limit() <= self.every {
            return Err(BadStandbyPolicy::LossWithinInterval);
        }
        Ok(())
    }

    pub fn is_automatic(&self) -> bool {
        self.copies > 0 && self.failover == FailoverMode::Auto
    }

    /// Returns the longest lease for the writers that does not delay an automatic failover.
    pub fn lease_length(&self) -> Duration {
        self.failover_after.saturating_sub(MARGIN).max(LEASE)
    }

    pub fn loss_limit(&self) -> Duration {
        let default = self.every.saturating_add(LOSS_BEYOND_INTERVAL);
        self.max_loss.unwrap_or(default)
    }
}

impl StandbyPolicyUpdate {
    /// Turns standbys on, unless the number of copies is 0.
    pub fn apply_to(self, current: StandbyPolicy) -> Result<StandbyPolicy, BadStandbyPolicy> {
        let policy = StandbyPolicy {
            copies: self.copies.unwrap_or(current.copies.max(1)),
            every: self.every.unwrap_or(current.every),
            max_pause: self.max_pause.unwrap_or(current.max_pause),
            failover: self.failover.unwrap_or(current.failover),
            failover_after: self.failover_after.unwrap_or(current.failover_after),
            max_loss: self.max_loss.or(current.max_loss),
        };
        policy.check()?;
        Ok(policy)
    }
}

impl fmt::Display for StandbyPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.copies {
            0 => return f.write_str("no standby"),
            1 => f.write_str("1 standby")?,
            copies => write!(f, "{copies} standbys")?,
        }
        write!(f, ", every {}", display_duration(self.every))?;

        match self.failover {
            FailoverMode::Manual => f.write_str(", manual failover"),
            FailoverMode::Auto => {
                let after = display_duration(self.failover_after);
                write!(f, ", automatic failover after {after}")
            }
        }
    }
}
