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
use common::service::{Mode, Service};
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
/// Between two steps down, unless the service's delay is shorter.
const STEP_DOWN_EVERY: Duration = Duration::from_secs(30);
const CORE_NANOS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    due: BTreeSet<ServiceId>,
    needed: BTreeMap<ServiceId, Needed>,
}

/// When a service has last needed each number of replicas. A new leader starts with the current
/// number, so an election can only delay scaling down.
#[derive(Debug)]
struct Needed {
    at: BTreeMap<u32, Timestamp>,
    /// The time of the last decision.
    checked_at: Timestamp,
}

struct Demand {
    replicas: f64,
    /// The number of tasks whose load is known.
    tasks: u32,
    /// `CPU 93% per task, target 60%`
    figures: String,
}

impl Autoscaler {
    pub(super) fn mark_due(&mut self, service: ServiceId) {
        self.due.insert(service);
    }

    pub(super) fn plan(&mut self, draft: &mut Draft<'_>) {
        for id in std::mem::take(&mut self.due) {
            let service = draft.service(id).filter(|it| !it.autoscaling.is_paused);
            let scaled = service.and_then(|it| Some((it, it.spec.autoscale.as_ref()?)));
            let Some((service, policy)) = scaled else {
                self.needed.remove(&id);
                continue;
            };
            let new = || Needed {
                at: BTreeMap::new(),
                checked_at: Timestamp::default(),
            };
            let needed = self.needed.entry(id).or_insert_with(new);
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
    let (now, autoscaling) = (draft.now.at, &service.autoscaling);
    let scale = |to, wanted, reason| {
        Some(AutoscalingChange::Scale {
            from,
            to,
            wanted,
            reason,
        })
    };
    let allowed = from.max(policy.min).min(policy.max);
    if allowed != from {
        return scale(
            allowed,
            None,
            format!("the limits are {} to {}", policy.min, policy.max),
        );
    }
    let demand = demand(draft, service, policy);
    let is_updating = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_under_way());
    if is_updating
        || demand.tasks < placed(draft, service)
        || now.since(needed.checked_at) > SAMPLE_AGE_MAX
    {
        needed.at.insert(from, now);
    }
    needed.at.insert(
        round_up(demand.replicas / (1.0 - TOLERANCE)).min(policy.max),
        now,
    );
    needed
        .at
        .retain(|_, at| now.since(*at) <= policy.down_delay);
    needed.checked_at = now;
    let recently_needed = needed.at.keys().next_back().copied().unwrap_or(from);

    if demand.replicas > f64::from(from) * (1.0 + TOLERANCE) && from < policy.max {
        // The samples do not show the effect of the last step yet.
        if now.since(autoscaling.scaled_at) < WARM_UP {
            return None;
        }
        let wanted = round_up(demand.replicas).min(policy.max);
        let step = wanted.min(2 * from);
        let room = room(draft, service, step).max(from);
        if room == step {
            return scale(step, None, demand.figures);
        }
        let is_news = room > from || autoscaling.replicas_wanted < Some(wanted);
        let reason = format!("wants {wanted}, room for {room}: {}", demand.figures);
        return scale(room, Some(wanted), reason).filter(|_| is_news);
    }
    if autoscaling.replicas_wanted.is_some() && recently_needed <= from {
        return scale(
            from,
            None,
            format!("{from} replicas are enough: {}", demand.figures),
        );
    }
    let has_waited = now.since(autoscaling.scaled_at) >= STEP_DOWN_EVERY.min(policy.down_delay);
    scale(from - 1, None, demand.figures)
        .filter(|_| recently_needed < from && from > policy.min && has_waited)
}

fn round_up(replicas: f64) -> u32 {
    replicas.ceil() as u32
}

/// The slots with a task on a node that is up.
fn placed(draft: &Draft<'_>, service: &Service) -> u32 {
    let placed = draft
        .tasks_of(service.id)
        .filter(|it| it.is_live() && draft.may_run(it));
    u32::try_from(placed.map(|it| it.slot).collect::<BTreeSet<_>>().len()).unwrap_or(u32::MAX)
}

/// How many of `replicas` fit on the nodes, including those that are placed already.
fn room(draft: &Draft<'_>, service: &Service, replicas: u32) -> u32 {
    let placed = placed(draft, service).min(replicas);
    placed + scheduler::room(draft, service, replicas - placed)
}

/// By the metric that needs the most replicas.
fn demand(draft: &Draft<'_>, service: &Service, policy: &Autoscale) -> Demand {
    let now = draft.now.at;
    let running = draft.tasks_of(service.id).filter(|it| {
        let is_warm = it.ran.is_some_and(|at| now.since(at) >= WARM_UP);
        it.is_live() && it.status.state == TaskState::Running && is_warm
    });
    let loads = running.filter_map(|it| draft.reported.sustained_load(it.id));
    let loads = loads.filter(|(load, at)| {
        let is_useful =
            policy.cpu_percent.or(policy.requests).is_some() || load.memory_bytes.is_some();
        is_useful && now.since(*at) <= SAMPLE_AGE_MAX
    });
    let (total, tasks) = loads.fold((Load::default(), 0), |(sum, n), (it, _)| (sum + it, n + 1));

    let (limits, reserved) = (service.spec.task.limits, service.spec.task.reservations);
    let whole = |sizes: [u64; 3]| sizes.into_iter().find(|it| *it > 0).unwrap_or(1) as f64;
    let cpu = f64::from(total.millicores) * 1e6;
    let cpu = cpu / whole([limits.cpu_nanos, reserved.cpu_nanos, CORE_NANOS]);
    let memory = total.memory_bytes.unwrap_or(0) as f64;
    let memory = memory / whole([limits.memory_bytes, reserved.memory_bytes, 0]);
    let metrics = [
        ("CPU", "%", 100.0 * cpu, policy.cpu_percent),
        ("memory", "%", 100.0 * memory, policy.memory_percent),
        ("requests", "/s", f64::from(total.requests), policy.requests),
    ];
    let demands = metrics
        .into_iter()
        .filter_map(|(name, unit, total, target)| {
            let (target, each) = (target?, total / f64::from(tasks.max(1)));
            let figures = format!("{name} {each:.0}{unit} per task, target {target}{unit}");
            Some(Demand {
                replicas: total / f64::from(target),
                tasks,
                figures,
            })
        });
    let highest = demands.max_by(|a, b| a.replicas.total_cmp(&b.replicas));
    highest.unwrap_or(Demand {
        replicas: 0.0,
        tasks: 0,
        figures: String::new(),
    })
}
