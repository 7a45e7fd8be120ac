//! Drives the work that the leader does beside planning, such as deployments, backups and alerts.
//!
//! The work is divided into [`Lane`]s. Each takes one step at a time, and none waits for another.
//! A step is a commit, or a [`Job`] that needs IO. The [`Driver`] decides when each lane takes its
//! next step, and its caller carries the steps out: the manager for real, and the simulation with
//! virtual time and faults.
//!
//! Each leader starts with a new driver. So whatever the next leader must know is in the state, and
//! each job must be safe to repeat.

mod jobs;
mod lanes;

pub use jobs::{CertificateWork, Job, JobResult};
pub use lanes::Lane;

use crate::leader::Input;
use crate::state::State;
use crate::state::change::Change;
use crate::status::{ClusterView, Quorum};
use common::{IdGen, NodeId, Stamp, Timestamp, Version};
use lanes::Memory;
use std::collections::BTreeMap;
use std::time::Duration;

/// A step that has failed is decided again after this time, from the state of that moment.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const QUORUM_POLL_PERIOD: Duration = Duration::from_millis(250);

/// The background work of one leader.
#[derive(Debug)]
pub struct Driver {
    /// Only the lanes that have work. A feature that isn't in use causes no wake-up.
    lanes: BTreeMap<Lane, Status>,
    memory: Memory,
}

/// What a lane reads to decide its next step.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub view: ClusterView<'a>,
    pub leader: NodeId,
    pub quorum: Quorum,
}

/// What the caller of the driver must do.
#[derive(Debug)]
pub enum Action {
    /// Commit all of the changes or none, and then send [`Event::Committed`].
    Commit {
        lane: Lane,
        /// The user to name in the event log. It is empty for the leader's own work.
        author: String,
        changes: Vec<Change>,
    },
    /// Run the job, and then send [`Event::JobEnded`].
    Start { lane: Lane, job: Job },
    /// Stop the lane's job, and send no event for it.
    Cancel { lane: Lane },
    /// Pass the result of a job on to the leader's state machine.
    Report(Input),
}

/// The end of a lane's step.
#[derive(Debug)]
pub enum Event {
    Committed,
    JobEnded(JobResult),
    /// The commit has failed, or the job has no result.
    Failed,
}

/// What a lane does next.
#[derive(Debug)]
enum Step {
    Commit {
        author: String,
        changes: Vec<Change>,
    },
    Start(Job),
    /// Report a result, and then sleep.
    Report(Input, Duration),
    /// Decide again after this time.
    Sleep(Duration),
    /// Decide again when the state changes, or after this time.
    Wait(Option<Duration>),
}

#[derive(Debug)]
enum Status {
    Sleeping {
        until: Timestamp,
    },
    Waiting {
        /// The state that the lane has decided on.
        seen: Version,
        not_before: Timestamp,
        deadline: Option<Timestamp>,
    },
    Committing,
    Working(Job),
}

impl Driver {
    pub fn new(now: Timestamp) -> Driver {
        Driver {
            lanes: BTreeMap::new(),
            memory: Memory::new(now),
        }
    }

    /// Opens and closes lanes as the state requires, and cancels the jobs that it has overtaken.
    pub fn update(&mut self, state: &State, now: Stamp) -> Vec<Action> {
        let mut cancellations = Vec::new();
        for (lane, status) in &mut self.lanes {
            if matches!(status, Status::Working(job) if job.is_obsolete(state)) {
                *status = Status::sleeping(lane, Duration::ZERO, now.at);
                cancellations.push(Action::Cancel { lane: lane.clone() });
            }
        }

        let needed = self.memory.lanes(state, now.wall);
        self.lanes
            .retain(|lane, status| status.is_busy() || needed.contains(lane));

        for lane in needed {
            let first = Status::sleeping(&lane, Duration::ZERO, now.at);
            self.lanes.entry(lane).or_insert(first);
        }
        cancellations
    }

    /// Returns the lanes for which [`Driver::step`] must be called now.
    pub fn due(&self, state: &State, now: Timestamp) -> Vec<Lane> {
        let is_due = |status: &Status| status.due_at(state).is_some_and(|at| at <= now);

        let due = self.lanes.iter().filter(|(_, status)| is_due(status));
        due.map(|(lane, _)| lane.clone()).collect()
    }

    /// Returns when the next lane is due, unless the state changes or an event comes first.
    pub fn wake_at(&self, state: &State) -> Option<Timestamp> {
        self.lanes.values().filter_map(|it| it.due_at(state)).min()
    }

    /// Decides the next step of a lane that is due.
    pub fn step(&mut self, lane: Lane, context: Context<'_>, ids: &mut IdGen) -> Option<Action> {
        let Quorum {
            reachable, voters, ..
        } = context.quorum;

        // A leader that is cut off may have an old state. It must not repeat what the next leader
        // does, nor send a heartbeat that says that all is well.
        let step = if reachable * 2 > voters {
            self.memory.next_step(&lane, context, ids)
        } else {
            Step::Sleep(QUORUM_POLL_PERIOD)
        };
        self.take(lane, step, context.view.state, context.view.now.at)
    }

    pub fn handle(
        &mut self,
        lane: Lane,
        event: Event,
        state: &State,
        now: Stamp,
    ) -> Option<Action> {
        let step = match (self.lanes.remove(&lane), event) {
            (_, Event::Failed) => Step::Sleep(RETRY_AFTER),
            (Some(Status::Committing), Event::Committed) => Step::Sleep(Duration::ZERO),
            (Some(Status::Working(job)), Event::JobEnded(result)) => {
                self.memory.after_job(job, result, state, now.at)
            }
            (status, event) => unreachable!("{lane:?} is {status:?}, but has got {event:?}"),
        };
        self.take(lane, step, state, now.at)
    }

    fn take(&mut self, lane: Lane, step: Step, state: &State, now: Timestamp) -> Option<Action> {
        let (status, action) = match step {
            Step::Commit { author, changes } => {
                let lane = lane.clone();
                let commit = Action::Commit {
                    lane,
                    author,
                    changes,
                };
                (Status::Committing, Some(commit))
            }
            Step::Start(job) => {
                let lane = lane.clone();
                (
                    Status::Working(job.clone()),
                    Some(Action::Start { lane, job }),
                )
            }
            Step::Report(input, pause) => {
                let status = Status::sleeping(&lane, pause, now);
                (status, Some(Action::Report(input)))
            }
            Step::Sleep(pause) => (Status::sleeping(&lane, pause, now), None),
            Step::Wait(limit) => {
                let status = Status::Waiting {
                    seen: state.version(),
                    not_before: now + lane.period(),
                    deadline: limit.map(|it| now + it.max(lane.period())),
                };
                (status, None)
            }
        };

        self.lanes.insert(lane, status);
        action
    }
}

impl Step {
    /// Commits the leader's own changes. Without any, the lane goes on to its next step.
    fn commit(changes: impl IntoIterator<Item = Change>) -> Step {
        let changes = Vec::from_iter(changes);
        if changes.is_empty() {
            return Step::Sleep(Duration::ZERO);
        }

        let author = String::new();
        Step::Commit { author, changes }
    }
}

impl Status {
    fn sleeping(lane: &Lane, pause: Duration, now: Timestamp) -> Status {
        let until = now + pause.max(lane.period());
        Status::Sleeping { until }
    }

    fn is_busy(&self) -> bool {
        matches!(self, Status::Committing | Status::Working(_))
    }

    fn due_at(&self, state: &State) -> Option<Timestamp> {
        match *self {
            Status::Sleeping { until } => Some(until),
            Status::Waiting {
                seen, not_before, ..
            } if seen != state.version() => Some(not_before),
            Status::Waiting { deadline, .. } => deadline,
            Status::Committing | Status::Working(_) => None,
        }
    }
}
