//! Rolling updates: how a service's tasks are replaced when the task spec changes.

use crate::id::TaskId;
use crate::task::Failure;
use crate::time::Stamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const UPDATE_MONITOR_DEFAULT: Duration = Duration::from_secs(5);
pub const PROGRESS_DEADLINE_DEFAULT: Duration = Duration::from_secs(600);

/// The settings of a rolling update or a rollback, as with `update_config` in a Compose file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdatePolicy {
    /// The number of slots that are updated at the same time. 0 means all of them.
    pub parallelism: u32,
    pub delay: Duration,
    pub on_failure: FailureAction,
    /// A task that fails within this time after its start counts as a failure of the update.
    pub monitor: Duration,
    /// The update fails if a greater share of the slots fails.
    pub failure_ratio_max: Ratio,
    pub order: UpdateOrder,
    /// The update fails after this time without progress in any slot.
    pub progress_deadline: Duration,
}

impl Default for UpdatePolicy {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            on_failure: FailureAction::Pause,
            monitor: UPDATE_MONITOR_DEFAULT,
            failure_ratio_max: Ratio::ZERO,
            order: UpdateOrder::StopFirst,
            progress_deadline: PROGRESS_DEADLINE_DEFAULT,
        }
    }
}

string_enum! {
    /// What the leader does when a rolling update fails.
    pub enum FailureAction {
        Pause = "pause",
        Continue = "continue",
        Rollback = "rollback",
    }
}

string_enum! {
    /// Whether an update stops the old task before or after it starts the new one.
    pub enum UpdateOrder {
        StopFirst = "stop-first",
        StartFirst = "start-first",
    }
}

/// A share from 0 to 1, in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub u32);

impl Ratio {
    pub const ZERO: Ratio = Ratio(0);
    pub const ONE: Ratio = Ratio(1_000_000);

    /// Returns `None` if `share` is not between 0 and 1.
    pub fn from_share(share: f64) -> Option<Ratio> {
        if !(0.0..=1.0).contains(&share) {
            return None;
        }

        let millionths = (share * 1e6).round();
        Some(Ratio(millionths as u32))
    }

    pub fn share(self) -> f64 {
        f64::from(self.0) / 1e6
    }

    pub fn is_exceeded_by(self, part: usize, whole: usize) -> bool {
        // Both sides are in millionths, so nothing is rounded.
        let actual = part as u128 * 1_000_000;
        let allowed = whole as u128 * u128::from(self.0);
        actual > allowed
    }
}

/// The progress of a service's latest rolling update or rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    pub state: UpdateState,
    pub started: Stamp,
    pub since: Stamp,
    /// The number of the spec for a rollback. `None` means that no earlier spec is known to work.
    pub base: Option<u32>,
    /// Why the update was paused or rolled back. `None` means that it has not failed.
    pub trouble: Option<UpdateFailure>,
}

string_enum! {
    /// How far a rolling update or its rollback is. The strings are Docker's names for the states.
    pub enum UpdateState {
        Updating = "updating",
        Paused = "paused",
        Completed = "completed",
        RollingBack = "rollback_started",
        RollbackPaused = "rollback_paused",
        RolledBack = "rollback_completed",
    }
}

impl UpdateState {
    pub fn is_under_way(self) -> bool {
        matches!(self, UpdateState::Updating | UpdateState::RollingBack)
    }

    /// Whether the update is paused and waits for a user's decision.
    pub fn is_paused(self) -> bool {
        matches!(self, UpdateState::Paused | UpdateState::RollbackPaused)
    }

    pub fn is_rollback(self) -> bool {
        use UpdateState::{RollbackPaused, RolledBack, RollingBack};
        matches!(self, RollingBack | RollbackPaused | RolledBack)
    }

    pub fn paused(self) -> UpdateState {
        if self.is_rollback() {
            UpdateState::RollbackPaused
        } else {
            UpdateState::Paused
        }
    }

    pub fn resumed(self) -> UpdateState {
        if self.is_rollback() {
            UpdateState::RollingBack
        } else {
            UpdateState::Updating
        }
    }

    pub fn completed(self) -> UpdateState {
        if self.is_rollback() {
            UpdateState::RolledBack
        } else {
            UpdateState::Completed
        }
    }
}

/// Why a rolling update was paused or rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UpdateFailure {
    /// `task` is one of the failed tasks.
    #[error(
        "{slots} of {of} tasks failed{}",
        failure.as_ref().map_or(String::new(), |it| format!(": {it}"))
    )]
    TasksFailed {
        slots: u32,
        of: u32,
        task: TaskId,
        failure: Option<Failure>,
    },
    #[error("no node has the image {image} or can pull it")]
    ImageUnavailable { image: String },
    #[error("no progress for {} s", for_at_least.as_secs())]
    NoProgress { for_at_least: Duration },
}
