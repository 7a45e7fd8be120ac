//! Scheduled jobs: decides when a run is due, and when it has ended.
//!
//! The last time that was due is in the replicated state, and only moves forward.
//! So a time runs once or is listed as missed, whatever the clock of the leader shows.

use super::job;
use super::slot::SlotView;
use crate::planner::draft::Draft;
use crate::planner::eviction;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::planner::restart::Restart;
use crate::state::change::Change;
use crate::state::lookup;
use crate::state::schedule::Missed;
use crate::state::schedule::ScheduleChange;
use common::node::Availability;
use common::service::Service;
use common::service::schedule::{Gap, MissedRuns, Schedule, ScheduleState};
use common::service::update::UpdateFailure;
use common::task::{DesiredState, Slot, TaskState};
use common::{Timestamp, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A run that is later counts as missed. An election takes much less.
const LATE_MILLIS_MAX: u64 = 60_000;
/// The wall clock can jump meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(15);
/// Counting more would block the leader, after its clock was set for the first time.
const MISSED_COUNTED_MAX: usize = 10_000;

pub(super) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    (slots, mut wanted): (&BTreeMap<Slot, SlotView>, BTreeSet<Slot>),
    concurrent_max: u32,
    budget: usize,
) -> ReconcileOutcome {
    draft.raise_all(service, DesiredState::Shutdown, |it| {
        it.is_live() && service.is_of_earlier_run(it.created)
    });
    let is_stopping = (draft.tasks_of(service.id))
        .any(|it| service.is_of_earlier_run(it.created) && draft.may_run(it));
    let mut outcome = ReconcileOutcome::Done;
    if service.schedule.is_running() && !is_stopping {
        wanted.retain(|it| slots.contains_key(it) || !is_on_paused_node(draft, *it));
        let has_ended = |it: &SlotView| it.live.is_empty() && job::restart(it) == Restart::Never;
        if !wanted.iter().all(|it| slots.get(it).is_some_and(has_ended)) {
            outcome = job::orchestrate(draft, service, (slots, wanted), concurrent_max, budget);
        } else if let Some(until) = waits_for_down_node(draft, slots) {
            outcome = ReconcileOutcome::RequeueAt(until);
        } else {
            end_run(draft, service, slots);
        }
    }
    let (progress, now) = (&service.schedule, draft.now);
    let schedule = service
        .spec
        .schedule
        .as_ref()
        .filter(|_| !progress.is_paused);
    let Some(schedule) = schedule else {
        return outcome;
    };
    if let Some(change) = tick(schedule, progress, now.wall) {
        draft.push(Change::Schedule {
            service: service.id,
            change,
        });
    }
    let wait = progress
        .next_run
        .and_then(|it| it.0.checked_sub(now.wall.0).filter(|it| *it > 0));
    outcome.requeue_at(Some(
        now.at + wait.map_or(SLEEP_MAX, Duration::from_millis).min(SLEEP_MAX),
    ))
}

/// A global job has no slot on a node that is down, but its task there may still complete.
fn waits_for_down_node(draft: &Draft<'_>, slots: &BTreeMap<Slot, SlotView>) -> Option<Timestamp> {
    let nodes = slots
        .values()
        .flat_map(|it| &it.live)
        .filter_map(|it| draft.node(it.node?));
    nodes
        .filter_map(|it| eviction::job_waits_until(draft, it))
        .max()
}

/// Its task would wait, and the run would never end.
fn is_on_paused_node(draft: &Draft<'_>, slot: Slot) -> bool {
    let Slot::Node(node) = slot else { return false };
    draft
        .node(node)
        .is_some_and(|it| it.spec.availability == Availability::Pause)
}

/// The first run with the image of an automatic update decides whether it stays.
fn end_run(draft: &mut Draft<'_>, service: &Service, slots: &BTreeMap<Slot, SlotView>) {
    let Some(number) = service.schedule.current_run().map(|it| it.number) else {
        return;
    };
    let last_task = |slot: &Slot| {
        let tasks = draft.tasks_of(service.id).filter(|it| it.slot == *slot);
        tasks.max_by_key(|it| (it.created.at, it.id))
    };
    let mut tasks = slots.keys().filter_map(last_task);
    let failed = tasks.find(|it| it.status.state != TaskState::Complete);
    let failure = failed.map(|task| {
        let reason = task.status.failure.as_ref().map(ToString::to_string);
        let reason = reason.unwrap_or_else(|| "its node went down or was drained".to_owned());
        format!("{}: {reason}", lookup::slot_name(draft.state, task))
    });
    let failure = failure.or(slots.is_empty().then(|| "no suitable node".to_owned()));
    let base = service.update.as_ref().and_then(|it| it.base);
    let broken =
        failed.filter(|it| it.status.failure.is_some() && service.is_updated_automatically());
    let rollback = base.zip(broken).map(|(to, task)| {
        let (of, failure) = (
            u32::try_from(slots.len()).unwrap_or(1),
            task.status.failure.clone(),
        );
        let trouble = Some(UpdateFailure::TasksFailed {
            slots: 1,
            of,
            task: task.id,
            failure,
        });
        Change::RollBackService {
            service: service.id,
            from: service.number,
            to,
            trouble,
        }
    });
    let change = ScheduleChange::EndRun { number, failure };
    draft.push(Change::Schedule {
        service: service.id,
        change,
    });
    rollback.into_iter().for_each(|it| draft.push(it));
}

fn tick(schedule: &Schedule, progress: &ScheduleState, now: WallTime) -> Option<ScheduleChange> {
    let from = progress.next_run;
    let Some(first) = from.filter(|it| *it <= now) else {
        // The next time is too late if the clock was ahead when it was planned.
        let next = schedule.next(now.max(progress.last_due));
        let is_better = |next| from.is_none_or(|it| next < it && now >= WallTime::PLAUSIBLE);
        let planned = ScheduleChange::Tick {
            from,
            next,
            missed: None,
            run: None,
        };
        let planned = next.is_some_and(is_better).then_some(planned);
        return planned.or_else(|| tick_in_gap(schedule, progress, now));
    };
    let latest = latest_time(schedule, now).map_or(first, |it| it.max(first));
    let runs = now.0 - latest.0 < LATE_MILLIS_MAX || schedule.missed == MissedRuns::Once;
    let gap = Gap {
        first,
        last: WallTime(latest.0 - u64::from(runs)),
    };
    let missed = times_from(schedule, Some(first)).take_while(|it| gap.contains(*it));
    let count = u32::try_from(missed.take(MISSED_COUNTED_MAX).count()).unwrap_or(u32::MAX);
    let (missed, run) = (
        (count > 0).then_some(Missed { gap, count }),
        runs.then_some(latest),
    );
    Some(ScheduleChange::Tick {
        from,
        next: schedule.next(now),
        missed,
        run,
    })
}

/// A clock that was a year ahead must not stop the schedule for a year.
fn tick_in_gap(
    schedule: &Schedule,
    progress: &ScheduleState,
    now: WallTime,
) -> Option<ScheduleChange> {
    let recently = WallTime(now.0.saturating_sub(LATE_MILLIS_MAX));
    let gaps = progress
        .gaps
        .iter()
        .filter(|it| it.first <= now && recently < it.last);
    let mut due = gaps.filter_map(|gap| schedule.next(recently).filter(|it| gap.contains(*it)));
    due.find(|it| *it <= now)
        .map(|due| ScheduleChange::RunInGap { due })
}

fn times_from(schedule: &Schedule, first: Option<WallTime>) -> impl Iterator<Item = WallTime> {
    std::iter::successors(first, |it| schedule.next(*it))
}

/// Looks back further and further, so that it needs few steps for any schedule.
fn latest_time(schedule: &Schedule, now: WallTime) -> Option<WallTime> {
    let mut periods = (0..12).map(|it| LATE_MILLIS_MAX << (2 * it));
    periods.find_map(|period| {
        let first = schedule.next(WallTime(now.0.saturating_sub(period)));
        times_from(schedule, first)
            .take_while(|it| *it <= now)
            .last()
    })
}
