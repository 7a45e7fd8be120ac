//! Applies the changes of autoscaling, schedules, rebalancing and automatic updates.
//!
//! Only a new image raises the service's version. So they do not conflict with users' updates.

use super::change::{Conflict, Event, Outcome};
use super::{REPLICAS_MAX, State};
use common::automation::{Automation, FailedMove, Gap, Overlap, Run, RunState, Schedule, TaskMove};
use common::image::ImageRef;
use common::service::{Mode, Service, ServiceSpec};
use common::{ServiceId, Stamp, WallTime};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

const GAPS_MAX: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AutomationChange {
    /// `wanted` is set if the nodes have no room for more than `to`.
    Scale {
        from: u32,
        to: u32,
        wanted: Option<u32>,
        reason: String,
    },
    HoldScaling(bool),
    /// Moves the schedule on, unless its next run is no longer `from`.
    Tick {
        from: Option<WallTime>,
        next: Option<WallTime>,
        missed: Missed,
        run: Option<WallTime>,
    },
    /// Runs a time that was listed as missed while the clock was ahead.
    RunInGap {
        due: WallTime,
    },
    /// Requested by a user.
    RunNow,
    EndRun {
        number: u32,
        failure: Option<String>,
    },
    PauseSchedule(bool),
    PlanImageCheck {
        next: Option<WallTime>,
    },
    /// A user has built or pushed an image with the service's tag. `None`: the one that it runs.
    SetBuiltImage {
        image: Option<ImageRef>,
    },
    /// Starts an update, unless the spec no longer has this number.
    UpdateImage {
        number: u32,
        image: ImageRef,
    },
    /// A user sets it, and the planner resets it when no more task can move.
    RequestRebalance(bool),
    StartMove(TaskMove),
    EndMove {
        failure: Option<String>,
    },
}

/// The missed times, and how many they are.
pub type Missed = Option<(Gap, u32)>;

impl State {
    pub(super) fn automate(&mut self, id: ServiceId, change: &AutomationChange) -> Outcome {
        let (mut service, now) = (self.active_service(id, None)?, self.clock());
        let Service {
            spec, automation, ..
        } = &mut service;
        match change {
            AutomationChange::Scale {
                from, to, wanted, ..
            } => {
                let is_active = spec.autoscale.is_some() && !automation.is_scaling_held;
                expect(is_active && spec.mode == Mode::Replicated { replicas: *from })?;
                expect(*to <= REPLICAS_MAX)?;
                expect(from != to || automation.replicas_wanted != *wanted)?;
                spec.mode = Mode::Replicated { replicas: *to };
                (automation.replicas_wanted, automation.scaled_at) = (*wanted, now.at);
            }
            AutomationChange::HoldScaling(is_held) => {
                (automation.is_scaling_held, automation.replicas_wanted) = (*is_held, None);
            }
            AutomationChange::Tick {
                from,
                next,
                missed,
                run,
            } => {
                expect(automation.next_run == *from && !automation.is_schedule_paused)?;
                automation.next_run = *next;
                missed.iter().for_each(|it| add_missed(automation, *it));
                if let Some(due) = *run {
                    automation.last_due = due;
                    add_run(automation, schedule(spec)?.overlap, due, now);
                }
            }
            AutomationChange::RunInGap { due } => {
                expect(automation.gaps.iter().any(|it| it.contains(*due)))?;
                let gaps = automation.gaps.iter_mut().filter(|it| it.contains(*due));
                gaps.for_each(|it| it.first = WallTime(due.0 + 1));
                add_run(automation, schedule(spec)?.overlap, *due, now);
            }
            AutomationChange::RunNow => add_run(automation, schedule(spec)?.overlap, now.wall, now),
            AutomationChange::EndRun { number, failure } => {
                end_run(automation, *number, failure.as_deref(), now)?;
                if failure.is_none() && service.is_updated_automatically() {
                    service.automation.image_update = None;
                    self.notify_of_image_update(&service);
                }
            }
            AutomationChange::PauseSchedule(is_paused) => {
                automation.next_run.take_if(|_| *is_paused);
                automation.is_schedule_paused = *is_paused;
            }
            AutomationChange::PlanImageCheck { next } => automation.next_image_check = *next,
            AutomationChange::SetBuiltImage { image } => automation.built_image.clone_from(image),
            AutomationChange::UpdateImage { number, image } => {
                expect(!automation.is_running() && service.number == *number)?;
                return self.update_image(service, image);
            }
            AutomationChange::RequestRebalance(is_requested) => {
                automation.is_rebalance_requested = *is_requested;
                automation.failed_move.take_if(|_| *is_requested);
            }
            AutomationChange::StartMove(task_move) => {
                expect(automation.task_move.is_none())?;
                automation.task_move = Some(*task_move);
                automation.failed_move = None;
            }
            AutomationChange::EndMove { failure } => {
                automation.task_move.take().ok_or(Conflict::Outdated)?;
                if let Some(reason) = failure.clone() {
                    automation.failed_move = Some(FailedMove { at: now.at, reason });
                    automation.is_rebalance_requested = false;
                }
            }
        }
        trim_runs(&mut service);
        self.put_service(Arc::new(service));
        Ok(Event::ServiceChanged(id))
    }

    fn update_image(
        &mut self,
        Service {
            id,
            version,
            mut spec,
            ..
        }: Service,
        image: &ImageRef,
    ) -> Outcome {
        Arc::make_mut(&mut spec.task).container.image = image.clone();
        let event = self.set_service_spec(id, version, &spec)?;
        let mut service = self.active_service(id, None)?;
        service.automation.image_update = Some(service.number);
        self.put_service(Arc::new(service));
        Ok(event)
    }
}

/// Forgets what was planned with the `old` spec.
pub(super) fn adapt_to_spec(
    Service {
        spec, automation, ..
    }: &mut Service,
    old: &ServiceSpec,
) {
    let times = |it: &ServiceSpec| it.schedule.clone().map(|it| (it.cron, it.zone));
    if times(spec) != times(old) {
        automation.next_run = None;
    }
    if spec.schedule.is_none() {
        (automation.runs, automation.is_schedule_paused) = (Vec::new(), false);
    }
    if spec.autoscale != old.autoscale {
        (automation.is_scaling_held, automation.replicas_wanted) = (false, None);
    }
    if spec.auto_update != old.auto_update {
        automation.next_image_check = None;
    }
    if spec.auto_update.is_none() || spec.task.container.image != old.task.container.image {
        automation.built_image = None;
    }
}

fn expect(is_current: bool) -> Result<(), Conflict> {
    is_current.then_some(()).ok_or(Conflict::Outdated)
}

fn schedule(spec: &ServiceSpec) -> Result<&Schedule, Conflict> {
    spec.schedule.as_ref().ok_or(Conflict::Outdated)
}

fn push(automation: &mut Automation, due: WallTime, state: RunState, detail: String) {
    let number = automation.runs.last().map_or(1, |it| it.number + 1);
    automation.runs.push(Run {
        number,
        due,
        state,
        started: None,
        ended: None,
        detail,
    });
}

fn add_missed(automation: &mut Automation, (gap, count): (Gap, u32)) {
    automation.last_due = gap.last;
    automation
        .gaps
        .sort_by_key(|it| Reverse(it.last.0.saturating_sub(it.first.0)));
    automation.gaps.truncate(GAPS_MAX - 1);
    automation.gaps.push(gap);
    let runs = if count == 1 {
        "1 run".to_owned()
    } else {
        format!("{count} runs")
    };
    let detail = format!("{runs} missed: the cluster had no leader, or its clock jumped");
    push(automation, gap.first, RunState::Missed, detail);
}

fn add_run(automation: &mut Automation, overlap: Overlap, due: WallTime, now: Stamp) {
    let has_queued = automation
        .runs
        .iter()
        .any(|it| it.state == RunState::Queued);
    let running = automation
        .runs
        .iter_mut()
        .find(|it| it.state == RunState::Running);
    let (state, detail) = match (running, overlap) {
        (None, _) => (RunState::Queued, ""),
        (Some(running), Overlap::Stop) => {
            (running.state, running.ended) = (RunState::Stopped, Some(now));
            "the next run was due".clone_into(&mut running.detail);
            (RunState::Queued, "")
        }
        (Some(_), Overlap::Queue) if !has_queued => (RunState::Queued, ""),
        (Some(_), Overlap::Queue | Overlap::Skip) => {
            (RunState::Skipped, "the previous run had not ended")
        }
    };
    push(automation, due, state, detail.to_owned());
    start_queued(automation, now);
}

fn end_run(
    automation: &mut Automation,
    number: u32,
    failure: Option<&str>,
    now: Stamp,
) -> Result<(), Conflict> {
    let is_it = |it: &&mut Run| it.number == number && it.state == RunState::Running;
    let run = automation
        .runs
        .iter_mut()
        .find(is_it)
        .ok_or(Conflict::Outdated)?;
    run.state = if failure.is_some() {
        RunState::Failed
    } else {
        RunState::Succeeded
    };
    (run.ended, run.detail) = (Some(now), failure.unwrap_or_default().to_owned());
    start_queued(automation, now);
    Ok(())
}

fn start_queued(automation: &mut Automation, now: Stamp) {
    let is_running = automation.is_running();
    let queued = automation
        .runs
        .iter_mut()
        .find(|it| it.state == RunState::Queued);
    if let Some(run) = queued.filter(|_| !is_running) {
        (run.state, run.started) = (RunState::Running, Some(now));
    }
}

/// Runs that did not start are counted separately, so that they do not displace any logs.
fn trim_runs(
    Service {
        spec, automation, ..
    }: &mut Service,
) {
    let keep = spec.schedule.as_ref().map_or(0, |it| it.keep as usize);
    let did_not_run = |it: &Run| matches!(it.state, RunState::Skipped | RunState::Missed);
    let has_ended = |it: &Run| it.ended.is_some();
    for is_of_kind in [did_not_run, has_ended] {
        let count = automation.runs.iter().filter(|it| is_of_kind(it)).count();
        let mut surplus = 0..count.saturating_sub(keep);
        automation
            .runs
            .retain(|it| !is_of_kind(it) || surplus.next().is_none());
    }
}
