//! Runs the real driver of the leader's background work, and carries out its steps.
//!
//! Commits and jobs take time, and may fail. Backups and repositories need the disks and the files
//! of a life, so their jobs wait until a life ends them.

use crate::engine;
use crate::world::{SimEvent, World};
use common::IdGen;
use manager_core::background::{Action, Context, Driver, Event, Job, JobResult, Lane};
use manager_core::state::change::{Atomicity, Batch};
use manager_core::status::{ClusterView, Quorum};
use std::collections::{BTreeMap, BTreeSet};

/// The background work of one leader.
pub(crate) struct Background {
    driver: Driver,
    wake: Option<u64>,
    /// The jobs that are under way, each with the time at which it ends.
    jobs: BTreeMap<Lane, (Job, u64)>,
}

#[derive(Debug)]
pub(crate) enum BackgroundEvent {
    Wake,
    CommitEnds { lane: Lane, batch: Batch },
    JobEnds { lane: Lane },
}

impl Background {
    pub(crate) fn new(driver: Driver) -> Background {
        Background {
            driver,
            wake: None,
            jobs: BTreeMap::new(),
        }
    }
}

impl World {
    pub(crate) fn background_event(&mut self, term: u64, event: BackgroundEvent) {
        let leads = self.leader.as_ref().is_some_and(|it| it.term == term);

        match event {
            BackgroundEvent::Wake if leads => self.drive_background(),
            BackgroundEvent::JobEnds { lane } if leads => self.finish_job(lane),
            BackgroundEvent::Wake | BackgroundEvent::JobEnds { .. } => {}
            BackgroundEvent::CommitEnds { lane, batch } => {
                let event = match self.try_commit(term, &batch) {
                    Some((_, true)) => Event::Committed,
                    Some((_, false)) | None => Event::Failed,
                };
                if leads {
                    self.end_step(lane, event);
                }
            }
        }
    }

    /// Lets the leader's lanes take the steps that are due, and sets the time of the next one.
    pub(crate) fn drive_background(&mut self) {
        let now = self.stamp();
        let Some(leading) = self.leader.as_mut().filter(|it| !it.is_isolated) else {
            return;
        };
        let state = self.log.state();

        let mut actions = leading.background.driver.update(state, now);
        let due = leading.background.driver.due(state, now.at);
        let has_stepped = !due.is_empty();
        actions.extend(self.take_steps(due));

        for action in actions {
            self.carry_out(action);
        }

        let Some(leading) = &mut self.leader else {
            return;
        };
        let pause = match leading.background.driver.wake_at(self.log.state()) {
            // A step may have given work to another lane.
            _ if has_stepped => 1,
            Some(at) => at.0.saturating_sub(now.at.0).max(1),
            None => return,
        };
        if leading.background.wake.replace(self.now + pause) != Some(self.now + pause) {
            self.later(pause, BackgroundEvent::Wake);
        }
    }

    /// Returns the job of this lane, if the leader has started one and can see it end.
    pub(crate) fn job_of(&self, lane: &Lane) -> Option<Job> {
        let leading = self.leader.as_ref()?;
        let (job, _) = leading.background.jobs.get(lane)?;

        let is_frozen = self.machine(leading.node).frozen.is_some();
        (!is_frozen).then(|| job.clone())
    }

    pub(crate) fn end_job(&mut self, lane: Lane, result: JobResult) {
        self.end_step(lane, Event::JobEnded(result));
    }

    fn take_steps(&mut self, due: Vec<Lane>) -> Vec<Action> {
        if due.is_empty() {
            return Vec::new();
        }

        let now = self.stamp();
        let mut ids = IdGen::from_seed(self.rng.next_u64());
        let quorum = Quorum {
            reachable: self.responding().map_or(0, |it| it.managers.len()),
            voters: self.managers.len(),
            has_leader: true,
        };

        let leading = self.leader.as_mut().expect("only a leader has lanes");
        let view = ClusterView {
            state: self.log.state(),
            reported: leading.core.reported(),
            waiting: leading.core.waiting(),
            now,
        };
        let context = Context {
            view,
            leader: leading.node,
            quorum,
        };

        let driver = &mut leading.background.driver;
        let step = |lane| driver.step(lane, context, &mut ids);
        due.into_iter().filter_map(step).collect()
    }

    fn end_step(&mut self, lane: Lane, event: Event) {
        let now = self.stamp();
        let background = &mut self.leader.as_mut().expect("it still leads").background;
        background.jobs.remove(&lane);

        if let Some(action) = background.driver.handle(lane, event, self.log.state(), now) {
            self.carry_out(action);
        }
        self.drive_background();
    }

    fn carry_out(&mut self, action: Action) {
        self.trace_line(|| format!("in the background: {action:?}"));

        // Some steps take so long that the state has changed before they end.
        let delay_max = if self.one_in(4) { 600 } else { 60 };
        let delay = self.between(2, delay_max);

        let now = self.stamp();
        let leading = self.leader.as_mut().expect("only a leader has lanes");
        match action {
            Action::Commit { lane, changes, .. } => {
                let batch = Batch::new(now, Atomicity::AllOrNothing, changes);
                self.later(delay, BackgroundEvent::CommitEnds { lane, batch });
            }
            Action::Start { lane, job } => {
                let ends_at = self.now + delay;
                leading.background.jobs.insert(lane.clone(), (job, ends_at));
                self.later(delay, BackgroundEvent::JobEnds { lane });
            }
            Action::Cancel { lane } => drop(leading.background.jobs.remove(&lane)),
            Action::Report(input) => {
                let term = leading.term;
                self.after(1, SimEvent::ToLeader { term, input });
            }
        }
    }

    fn finish_job(&mut self, lane: Lane) {
        let leading = self.leader.as_ref().expect("it still leads");

        // The event may be that of an earlier job, which was cancelled.
        let job = match leading.background.jobs.get(&lane) {
            Some((job, ends_at)) if *ends_at <= self.now => job.clone(),
            Some(_) | None => return,
        };

        let result = match job {
            Job::Takeover {
                takeover, request, ..
            } => {
                let Some(answer) = self.ask_compose_node(takeover.project.node, &request) else {
                    return self.end_step(lane, Event::Failed);
                };
                JobResult::Answer(answer)
            }
            Job::CopyImage(copy) => {
                if self.answers(copy.node) {
                    engine::set_image(self, copy.node, copy.image.full(), true);
                }
                JobResult::Done
            }
            Job::Notify { .. } if self.is_faulty() && self.one_in(3) => {
                JobResult::Answer(Err("the receiver has refused it".to_owned()))
            }
            Job::Notify { notification, .. } => {
                self.alerts
                    .received
                    .extend(notification.map(|it| it.number));
                JobResult::Answer(Ok(()))
            }
            Job::AskForQuorum(_) => JobResult::WithQuorum(BTreeSet::new()),
            Job::Backup(_) | Job::LookAtRepository { .. } => return,
            Job::Certificates { .. }
            | Job::ReplaceKeys(_)
            | Job::ProbeAddresses(_)
            | Job::FindNewerImages => {
                panic!("no simulated cluster needs {job:?}")
            }
        };
        self.end_job(lane, result);
    }

    fn later(&mut self, delay: u64, event: BackgroundEvent) {
        let term = self.leader.as_ref().expect("only a leader has lanes").term;
        self.after(delay, SimEvent::Background { term, event });
    }
}
