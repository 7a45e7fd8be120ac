//! What the leader does with a service without a request: autoscaling, scheduled runs,
//! rebalancing and updates to newer images.

use crate::image::ImageRef;
use crate::time::cron::{Cron, TimeZone};
use crate::{Stamp, TaskId, Timestamp, WallTime};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const SCALE_DOWN_DELAY_DEFAULT: Duration = Duration::from_secs(300);
pub const RUNS_KEPT_DEFAULT: u32 = 10;
pub const RUNS_KEPT_MAX: u32 = 100;

/// The targets are the load that each task should have on average.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoscale {
    pub min: u32,
    pub max: u32,
    /// Of the CPU limit, or else of the reservation, or else of one core.
    pub cpu_percent: Option<u32>,
    /// Of the memory limit, or else of the reservation.
    pub memory_percent: Option<u32>,
    /// New TCP connections per second.
    pub requests: Option<u32>,
    /// How long fewer replicas must have been enough, before one is removed.
    pub down_delay: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub cron: Cron,
    pub zone: TimeZone,
    pub overlap: Overlap,
    pub missed: MissedRuns,
    /// The number of runs that stay listed, with their logs.
    pub keep: u32,
}

string_enum! {
    /// What happens if the previous run has not ended.
    Overlap {
        Skip "skip",
        Queue "queue",
        Stop "stop",
    }
}

string_enum! {
    /// What happens after the cluster was down at the time of a run.
    MissedRuns {
        Once "once",
        Skip "skip",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoUpdate {
    pub at: Cron,
    pub zone: TimeZone,
    pub follow: Follow,
}

string_enum! {
    Follow {
        /// New versions with the same tag.
        Tag "tag",
        /// Also tags with a higher patch number: 1.4.3 after 1.4.2.
        Patch "patch",
    }
}

/// The progress of a service's automation. It is replicated, so a new leader continues from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Automation {
    /// A user has scaled the service, so the autoscaler leaves it alone.
    pub is_scaling_held: bool,
    /// Set if the nodes have no room for as many replicas as the load needs.
    pub replicas_wanted: Option<u32>,
    pub scaled_at: Timestamp,
    pub is_schedule_paused: bool,
    /// `None`: the schedule is new or paused.
    pub next_run: Option<WallTime>,
    /// The latest scheduled time that has run or was missed.
    pub last_due: WallTime,
    /// The last period with missed runs, and the longest ones. If the clock returns into one, it
    /// was wrong before.
    pub gaps: Vec<Gap>,
    /// Oldest first.
    pub runs: Vec<Run>,
    pub next_image_check: Option<WallTime>,
    /// The number of the spec that the last automatic update has created.
    pub image_update: Option<u32>,
    /// The version that `skep build` or `skep image push` has given the service's tag since the
    /// service got its image. The next automatic update takes it.
    pub built_image: Option<ImageRef>,
    /// A user has run `skep rebalance`, and the spread is not even yet.
    pub is_rebalance_requested: bool,
    pub task_move: Option<TaskMove>,
    /// Set until the next move begins.
    pub failed_move: Option<FailedMove>,
}

/// Two live tasks of one slot. The old one stops when the new one runs on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskMove {
    pub old: TaskId,
    pub new: TaskId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    pub at: Timestamp,
    /// Such as `web.3 on rasp2: task: non-zero exit (1)`.
    pub reason: String,
}

/// No scheduled time from `first` to `last` has run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub first: WallTime,
    pub last: WallTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub number: u32,
    pub due: WallTime,
    pub state: RunState,
    /// Its tasks are those created after this time, until the next run starts.
    pub started: Option<Stamp>,
    pub ended: Option<Stamp>,
    /// Why it has failed or did not run.
    pub detail: String,
}

string_enum! {
    RunState {
        Queued "queued",
        Running "running",
        Succeeded "succeeded",
        Failed "failed",
        Stopped "stopped",
        Skipped "skipped",
        Missed "missed",
    }
}

impl Default for Autoscale {
    fn default() -> Autoscale {
        Autoscale {
            min: 1,
            max: 0,
            cpu_percent: None,
            memory_percent: None,
            requests: None,
            down_delay: SCALE_DOWN_DELAY_DEFAULT,
        }
    }
}

impl Schedule {
    pub fn new(cron: Cron) -> Schedule {
        let (overlap, missed) = (Overlap::Skip, MissedRuns::Once);
        Schedule {
            cron,
            zone: TimeZone::default(),
            overlap,
            missed,
            keep: RUNS_KEPT_DEFAULT,
        }
    }

    pub fn next(&self, after: WallTime) -> Option<WallTime> {
        self.cron.next(&self.zone, after)
    }
}

impl Automation {
    pub fn is_unused(&self) -> bool {
        *self == Automation::default()
    }

    /// The run that has started last.
    pub fn current_run(&self) -> Option<&Run> {
        self.runs
            .iter()
            .filter(|it| it.started.is_some())
            .max_by_key(|it| it.number)
    }

    /// The number of the run to which a task belongs.
    pub fn run_of(&self, created: Stamp) -> Option<u32> {
        let earlier = self
            .runs
            .iter()
            .rfind(|run| run.started.is_some_and(|it| it.at < created.at));
        earlier.map(|it| it.number)
    }

    pub fn is_running(&self) -> bool {
        self.current_run()
            .is_some_and(|it| it.state == RunState::Running)
    }
}

impl Gap {
    pub fn contains(self, time: WallTime) -> bool {
        (self.first..=self.last).contains(&time)
    }
}

impl Run {
    pub fn duration(&self, now: Stamp) -> Option<Duration> {
        Some(self.ended.unwrap_or(now).at.since(self.started?.at))
    }
}

/// Parses `60%` or `60`.
pub fn parse_percent(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix('%').unwrap_or(text).trim().parse();
    number.map_err(|_| format!("`{text}` is not a percentage such as 60%"))
}

/// Parses `50/s` or `50`.
pub fn parse_rate(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix("/s").unwrap_or(text).trim().parse();
    number.map_err(|_| format!("`{text}` is not a rate such as 50/s"))
}
