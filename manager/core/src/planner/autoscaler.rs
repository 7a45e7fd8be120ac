//! Autoscaling: sets the number of replicas by the load that the agents report.
//!
//! The demand is the total load divided by the target for one task: the number of replicas that
//! would be just enough. Between the limits for scaling up and down, nothing changes.

use super::draft::Draft;
use super::scheduler;
use crate::state::autoscaling::AutoscalingChange;
use crate::state::change::Change;
use common::node::load::Load;
use common::service::autoscaling::Autoscale;
use common::service::{Mode, Service, TaskSpec};
use common::task::TaskState;
use common::{ServiceId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Scales up above 110 % of the target, and down if the other replicas stay below 90 %.
const TOLERANCE: f64 = 0.1;
/// The load of a task does not count at first: programs are busy while they start.
const WARM_UP: Duration = Duration::from_secs(5);
/// Agents sample every second.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(5);
/// The time between two steps down, unless the service's delay is shorter.
const STEP_DOWN_EVERY: Duration = Duration::from_secs(30);
const CORE_NANOS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    due: BTreeSet<ServiceId>,
    needed: BTreeMap<ServiceId, Needed>,
}

/// When a service has last needed each number of replicas. A new leader starts with the current
/// number, so an election can only delay scaling down.
#[derive(Debug, Default)]
struct Needed {
    at: BTreeMap<u32, Timestamp>,
    /// The time of the last decision.
    checked_at: Timestamp,
}

/// One kind of load that a service can be scaled by.
struct Metric {
    name: &'static str,
    unit: &'static str,
    /// The sum over all tasks.
    total: f64,
    /// The load that each task should have.
    target: Option<u32>,
}

struct Demand {
    replicas: f64,
    /// The number of tasks whose load is known.
    tasks: u32,
    /// A text such as `CPU 93% per task, target 60%`.
    figures: String,
}

impl Autoscaler {
    pub(super) fn mark_due(&mut self, service: ServiceId) {
        self.due.insert(service);
    }

    pub(super) fn plan(&mut self, draft: &mut Draft<'_>) {
        for id in std::mem::take(&mut self.due) {
            let service = draft
                .service(id)
                .filter(|it| !it.autoscaling.is_paused && !it.stop.is_stopped);
            let scaled = service.and_then(|it| Some((it, it.spec.autoscale.as_ref()?)));
            let Some((service, policy)) = scaled else {
                self.needed.remove(&id);
                continue;
            };

            let needed = self.needed.entry(id).or_default();
            if let Some(change) = decide(draft, service, policy, needed) {
                draft.push(Change::Autoscaling {
                    service: id,
                    change,
                });
            }
        }
    }
}

fn decide(
    draft: &Draft<'_>,
    service: &Service,
    policy: &Autoscale,
    needed: &mut Needed,
) -> Option<AutoscalingChange> {
    let Mode::Replicated { replicas: from } = service.spec.mode else {
        return None;
    };
    let now = draft.now.at;
    let scale_to = |to, reason| AutoscalingChange::Scale {
        from,
        to,
        wanted: None,
        reason,
    };

    let allowed = from.max(policy.min).min(policy.max);
    if allowed != from {
        let reason = format!("the limits are {} to {}", policy.min, policy.max);
        return Some(scale_to(allowed, reason));
    }

    let update = service.update.as_ref();
    let is_updating = update.is_some_and(|it| it.state.is_under_way());

    // While the picture of the load is incomplete, the current number counts as needed.
    let demand = demand(draft, service, policy);
    let was_unwatched = now.since(needed.checked_at) > SAMPLE_AGE_MAX;
    if is_updating || was_unwatched || demand.tasks < placed(draft, service) {
        needed.at.insert(from, now);
    }

    let enough = round_up(demand.replicas / (1.0 - TOLERANCE)).min(policy.max);
    needed.at.insert(enough, now);
    needed
        .at
        .retain(|_, at| now.since(*at) <= policy.down_delay);
    needed.checked_at = now;
    let recently_needed = needed.at.keys().next_back().copied().unwrap_or(from);

    if demand.replicas > f64::from(from) * (1.0 + TOLERANCE) && from < policy.max {
        return scale_up(draft, service, policy, from, demand);
    }

    if service.autoscaling.replicas_wanted.is_some() && recently_needed <= from {
        let reason = format!("{from} replicas are enough: {}", demand.figures);
        return Some(scale_to(from, reason));
    }

    let step_every = STEP_DOWN_EVERY.min(policy.down_delay);
    let has_waited = now.since(service.autoscaling.scaled_at) >= step_every;
    if recently_needed < from && from > policy.min && has_waited {
        return Some(scale_to(from - 1, demand.figures));
    }
    None
}

/// Adds replicas as far as the nodes have room. One step at most doubles them.
fn scale_up(
    draft: &Draft<'_>,
    service: &Service,
    policy: &Autoscale,
    from: u32,
    demand: Demand,
) -> Option<AutoscalingChange> {
    // The samples do not show the effect of the last step yet.
    if draft.now.at.since(service.autoscaling.scaled_at) < WARM_UP {
        return None;
    }

    let wanted = round_up(demand.replicas).min(policy.max);
    let step = wanted.min(2 * from);
    let room = room(draft, service, step).max(from);
    if room == step {
        return Some(AutoscalingChange::Scale {
            from,
            to: step,
            wanted: None,
            reason: demand.figures,
        });
    }

    // The same lack of room is recorded only once.
    if room == from && service.autoscaling.replicas_wanted >= Some(wanted) {
        return None;
    }
    Some(AutoscalingChange::Scale {
        from,
        to: room,
        wanted: Some(wanted),
        reason: format!("wants {wanted}, room for {room}: {}", demand.figures),
    })
}

fn round_up(replicas: f64) -> u32 {
    replicas.ceil() as u32
}

/// Counts the slots with a task on a node that is up.
fn placed(draft: &Draft<'_>, service: &Service) -> u32 {
    let slots: BTreeSet<_> = draft
        .tasks_of(service.id)
        .filter(|it| it.is_live() && draft.may_run(it))
        .map(|it| it.slot)
        .collect();
    u32::try_from(slots.len()).unwrap_or(u32::MAX)
}

/// How many of `replicas` fit on the nodes, including those that are placed already.
fn room(draft: &Draft<'_>, service: &Service, replicas: u32) -> u32 {
    let placed = placed(draft, service).min(replicas);
    placed + scheduler::room(draft, service, replicas - placed)
}

/// Returns the demand by the metric that needs the most replicas.
fn demand(draft: &Draft<'_>, service: &Service, policy: &Autoscale) -> Demand {
    let (total, tasks) = total_load(draft, service);

    let demands = metrics(&service.spec.task, policy, total)
        .into_iter()
        .filter_map(|metric| {
            let Metric {
                name,
                unit,
                total,
                target,
            } = metric;
            let target = target?;
            let each = display_load(total / f64::from(tasks.max(1)), target);

            Some(Demand {
                replicas: total / f64::from(target),
                tasks,
                figures: format!("{name} {each}{unit} per task, target {target}{unit}"),
            })
        });

    let highest = demands.max_by(|a, b| a.replicas.total_cmp(&b.replicas));
    highest.unwrap_or(Demand {
        replicas: 0.0,
        tasks: 0,
        figures: String::new(),
    })
}

/// A load that is rounded to its target would not explain a change, so that one gets a decimal.
fn display_load(load: f64, target: u32) -> String {
    let rounded = format!("{load:.0}");
    if rounded == target.to_string() && load.fract() > 0.0 {
        return format!("{load:.1}");
    }
    rounded
}

/// Returns the sum of the recent loads of warm tasks, and the number of those tasks.
fn total_load(draft: &Draft<'_>, service: &Service) -> (Load, u32) {
    let now = draft.now.at;

    let mut total = Load::default();
    let mut tasks = 0;
    for task in draft.tasks_of(service.id) {
        let is_running = task.is_live() && task.status.state == TaskState::Running;
        let is_warm = task.ran.is_some_and(|at| now.since(at) >= WARM_UP);
        if !is_running || !is_warm {
            continue;
        }
        let Some((load, at)) = draft.reported.sustained_load(task.id) else {
            continue;
        };

        if now.since(at) <= SAMPLE_AGE_MAX {
            total = total + load;
            tasks += 1;
        }
    }

    if !service.spec.domains.is_empty() {
        total.requests = draft.reported.sustained_requests(service.id, now);
    }
    (total, tasks)
}

fn metrics(spec: &TaskSpec, policy: &Autoscale, total: Load) -> [Metric; 2] {
    // 100 % is the limit, or else the reservation, or else a default.
    let sizes = [spec.limits.cpu_nanos, spec.reservations.cpu_nanos];
    let full_cpu = sizes.into_iter().find(|it| *it > 0).unwrap_or(CORE_NANOS) as f64;

    let cpu_share = f64::from(total.millicores) * 1e6 / full_cpu;
    [
        Metric {
            name: "CPU",
            unit: "%",
            total: 100.0 * cpu_share,
            target: policy.cpu_percent,
        },
        Metric {
            name: "requests",
            unit: "/s",
            total: f64::from(total.requests),
            target: policy.requests,
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_never_rounded_to_its_target() {
        let shown = [1.5, 2.0, 2.3, 2.5, 2.6, 93.4].map(|load| display_load(load, 2));
        assert_eq!(shown, ["1.5", "2", "2.3", "2.5", "3", "93"]);
    }
}
