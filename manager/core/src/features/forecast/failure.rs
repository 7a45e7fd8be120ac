//! The forecast for one node: which services its failure interrupts, and when they are back.
//!
//! A trial has only the waits of the planner. The times for all else are added here, each for a
//! bad case, because a stated time must be an upper bound.

use super::budget::{Budget, Exhausted};
use super::trial::Trial;
use super::{ClusterCopy, causes, remedies};
use crate::planner::eviction;
use crate::state::change::Change;
use crate::state::{State, primaries, volume_groups};
use common::forecast::{Affected, Caveat, Effect, NodeForecast, Outcome, QuorumOutcome};
use common::node::{DownReason, Node, NodeState};
use common::service::Service;
use common::status::problem::Problem;
use common::task::{DesiredState, Slot, Task, TaskState};
use common::volume::VolumeName;
use common::{Name, NodeId, ServiceId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time for an election, and for marking a node as down whose heartbeats were often late.
const DETECTION: Duration = Duration::from_secs(20);
/// How much longer than its fastest start a task may need, on a node that starts several at once.
const START_DELAY: Duration = Duration::from_secs(20);
/// A task that has needed longer to start has probably waited for something else.
const START_MAX: Duration = Duration::from_secs(300);
/// The time for which a sync is on its way, and so adds to the interval of a standby.
const SYNC: Duration = Duration::from_secs(5);
/// It is longer than the planner's back-offs for nodes, images and crash loops.
const BACKOFF_MAX: Duration = Duration::from_secs(360);

/// A service with tasks that end in the failure.
struct Interrupted<'a> {
    service: &'a Service,
    lost: Vec<&'a Task>,
    /// The slots whose data has its primary on the node. No other replica can do their work.
    pinned: BTreeMap<Slot, VolumeName>,
    /// Other tasks do the work of the lost ones.
    continues: bool,
}

pub(super) fn forecast(
    cluster: &ClusterCopy,
    node: &Node,
    budget: &mut Budget,
) -> Result<NodeForecast, Exhausted> {
    let state = &cluster.state;
    let quorum = cluster.quorum_without(node.id);
    let interrupted = interrupted_services(state, node.id, quorum, budget)?;

    // In a large cluster, most failures stop no service, and so need no planning.
    let mut trial = None;
    if quorum == QuorumOutcome::Kept && interrupted.iter().any(|it| !it.continues) {
        trial = Some(run_trial(cluster, node, &interrupted, budget)?);
    }

    // The cause and the remedy for pinned data each need the groups of all volumes.
    let pinned = interrupted.iter().filter(|it| !it.pinned.is_empty());
    for _ in pinned {
        budget.spend(2 * (state.volumes().count() + state.services().count()))?;
    }

    let mut by_service = prevented_failovers(cluster, node.id, quorum, budget)?;
    for it in &interrupted {
        let effect = match &trial {
            _ if it.continues => service_effect(it.service, Outcome::Continues),
            Some(trial) => effect_in_trial(trial, node, it),
            None => effect_without_leader(cluster, node.id, it),
        };
        by_service.insert(it.service.id, effect);
    }

    add_dependents(state, &mut by_service, budget)?;

    let mut effects: Vec<Effect> = by_service.into_values().collect();
    effects.extend(address_effects(state, node));
    effects.sort_by_cached_key(|it| {
        let origin = it.outcome.cause().and_then(|it| it.caused_by.as_ref());
        let is_indirect = origin.is_some_and(|it| it.subject.service().is_some());
        (Reverse(it.harm()), is_indirect, it.subject.clone())
    });

    let remedies = remedies::for_failure(state, node, quorum, &effects);
    Ok(NodeForecast {
        node: node.name.clone(),
        quorum,
        remedies,
        effects,
    })
}

/// Returns the services that are down already, and whose standby cannot take over without the node.
fn prevented_failovers(
    cluster: &ClusterCopy,
    node: NodeId,
    quorum: QuorumOutcome,
    budget: &mut Budget,
) -> Result<BTreeMap<ServiceId, Effect>, Exhausted> {
    let state = &cluster.state;
    let mut effects = BTreeMap::new();
    if state.standbys().all(|it| state.is_up(it.primary)) {
        return Ok(effects);
    }
    budget.spend(state.volumes().count() + state.services().count())?;

    for group in volume_groups::groups(state) {
        let standbys = group.standbys(state);
        let targets = Vec::from_iter(standbys.map(|it| it.node).filter(|it| state.is_up(*it)));

        let can_fail_over = !state.is_up(group.primary) && !targets.is_empty();
        let needs_node = quorum != QuorumOutcome::Kept || targets == [node];
        if !can_fail_over || !needs_node {
            continue;
        }

        for service in group.services.iter().filter_map(|it| state.service(*it)) {
            let cause = causes::prevented_failover(cluster, service, group.name());
            effects.insert(service.id, service_effect(service, stays_down(cause)));
        }
    }
    Ok(effects)
}

fn interrupted_services<'a>(
    state: &'a State,
    node: NodeId,
    quorum: QuorumOutcome,
    budget: &mut Budget,
) -> Result<Vec<Interrupted<'a>>, Exhausted> {
    let has_lease = |task: &Task| {
        let is_at_most_one = state.task_spec(task).is_some_and(|it| it.at_most_one);
        is_at_most_one || state.ordered_lease(task).is_some()
    };
    // Without a leader, the other nodes keep all tasks running that need no lease.
    let ends = |task: &Task| {
        task.placement.node() == Some(node) || quorum != QuorumOutcome::Kept && has_lease(task)
    };

    let mut at_risk: Vec<_> = state.tasks_on(node).collect();
    if quorum != QuorumOutcome::Kept {
        let tasks = state
            .services()
            .filter(|it| it.spec.task.at_most_one || primaries::has_sources(it, &it.spec.task))
            .flat_map(|it| state.tasks_of(it.id));
        at_risk.extend(tasks.filter(|it| it.placement.node() != Some(node)));
    }
    budget.spend(at_risk.len())?;

    let mut lost: BTreeMap<ServiceId, Vec<&Task>> = BTreeMap::new();
    for task in at_risk {
        if (is_active(state, task) || is_handing_over(state, task)) && ends(task) {
            lost.entry(task.service).or_default().push(task);
        }
    }

    let mut interrupted = Vec::new();
    for (id, lost) in lost {
        let Some(service) = state.service(id).filter(|it| !it.spec.mode.is_job()) else {
            continue;
        };
        let pinned: BTreeMap<Slot, VolumeName> = lost
            .iter()
            .filter_map(|it| Some((it.slot, primaries::pinning_volume(state, it, node)?)))
            .collect();
        let has_others = state
            .tasks_of(id)
            .any(|it| is_running(state, it) && !ends(it));

        interrupted.push(Interrupted {
            service,
            lost,
            continues: has_others && pinned.is_empty(),
            pinned,
        });
    }
    Ok(interrupted)
}

fn run_trial<'a>(
    cluster: &'a ClusterCopy,
    node: &Node,
    interrupted: &[Interrupted<'_>],
    budget: &mut Budget,
) -> Result<Trial<'a>, Exhausted> {
    let down = Change::SetNodeState {
        node: node.id,
        state: NodeState::Down(DownReason::Silent {
            for_at_least: DETECTION,
        }),
        schedulable_at: cluster.now.at,
        flaps: node.status.flaps.saturating_add(1),
    };
    let mut trial = Trial::after(cluster, vec![down]);
    trial.cluster.reported.set_up_to_date(node.id, false);
    trial.cluster.reported.grant_lease(node.id, cluster.now.at);

    let standbys = cluster.state.standbys().filter(|it| it.primary == node.id);
    let failover_after = standbys.map(|it| it.policy.failover_after).max();
    let limit = BACKOFF_MAX.saturating_add(failover_after.unwrap_or_default());

    trial.run(budget, limit, |trial| {
        interrupted
            .iter()
            .all(|it| it.continues || it.replacement(trial).is_some())
    })?;
    Ok(trial)
}

fn effect_in_trial(trial: &Trial<'_>, node: &Node, interrupted: &Interrupted<'_>) -> Effect {
    let mut effect = effect_on_tasks(trial, node, interrupted);

    // A failover loses its changes even if no task can start afterwards, such as without an image.
    let losses = interrupted
        .pinned
        .values()
        .filter_map(|it| lost_time(trial, it));
    effect
        .caveats
        .extend(losses.max().map(Caveat::LosesChanges));
    effect
}

fn effect_on_tasks(trial: &Trial<'_>, node: &Node, interrupted: &Interrupted<'_>) -> Effect {
    let service = interrupted.service;
    let Some(replacement) = interrupted.replacement(trial) else {
        let cause = causes::after_trial(trial, node.id, service, interrupted.pinned.values());
        return service_effect(service, stays_down(cause));
    };

    let detection = DETECTION.saturating_add(node.spec.down_after.unwrap_or_default());
    let waits = replacement.status.since.at.since(trial.before.now.at);
    let start = fastest_start(&trial.before.state, service) + START_DELAY;
    let seconds = detection.saturating_add(waits + start).as_secs();
    let mut effect = service_effect(service, Outcome::BackWithin(Duration::from_secs(seconds)));

    let assumed = trial.started.get(&replacement.id);
    effect
        .caveats
        .extend(assumed.into_iter().flatten().cloned());

    if interrupted.leaves_data(trial.before, node.id) {
        effect.caveats.push(Caveat::LeavesData);
    }

    effect
}

fn effect_without_leader(
    cluster: &ClusterCopy,
    node: NodeId,
    interrupted: &Interrupted<'_>,
) -> Effect {
    let is_elsewhere = |task: &&Task| task.placement.node() != Some(node);
    let service = interrupted.service;
    let name = &service.spec.name;

    let cause = match interrupted.pinned.values().next() {
        Some(volume) => causes::with_data_without_leader(cluster, service, volume),
        None if interrupted.lost.iter().any(is_elsewhere) => causes::lease_ends(name),
        None => causes::no_leader(name),
    };
    service_effect(service, stays_down(cause))
}

impl Interrupted<'_> {
    /// Returns the task with whose start the service is back.
    fn replacement<'t>(&self, trial: &'t Trial<'_>) -> Option<&'t Task> {
        let state = &trial.cluster.state;
        let tasks = state.tasks_of(self.service.id).map(|it| &**it);
        let running = tasks.filter(|it| is_running(state, it));
        if self.pinned.is_empty() {
            return running.min_by_key(|it| it.ran);
        }

        let by_slot: BTreeMap<Slot, &Task> = running.map(|it| (it.slot, it)).collect();
        let needed: Option<Vec<&Task>> = self
            .pinned
            .keys()
            .map(|it| by_slot.get(it).copied())
            .collect();
        needed?.into_iter().max_by_key(|it| it.ran)
    }

    /// Whether the service must start again without data that it has on the node.
    fn leaves_data(&self, cluster: &ClusterCopy, node: NodeId) -> bool {
        cluster.view().with_draft(|draft| {
            let mut lost = self.lost.iter();
            lost.any(|it| eviction::has_data_on(draft, self.service, it, node))
        })
    }
}

/// Returns the time that the service needs to become healthy. Its slower starts have included
/// waits for a node, an image or another service.
fn fastest_start(state: &State, service: &Service) -> Duration {
    let tasks = state.tasks_of(service.id);
    let times = tasks.filter_map(|it| Some(it.ran?.since(it.created.at)));
    times.min().unwrap_or_default().min(START_MAX)
}

/// Returns for how long the standby that has become the volume's primary may lack changes.
fn lost_time(trial: &Trial<'_>, volume: &VolumeName) -> Option<Duration> {
    let before = trial.before;
    let primary = trial.cluster.state.primary(volume)?;
    if before.state.primary(volume) == Some(primary) {
        return None;
    }

    let standby = before
        .state
        .standbys_of(volume)
        .find(|it| it.node == primary)?;

    let age = before.reported.synced(standby.id)?.age_at(before.now.at);
    let interval = standby.policy.every;
    Some(age.max(interval).saturating_add(SYNC))
}

/// A service is down for as long as one that it needs, even if its own tasks run. A new task may
/// also wait for that one, and only then begin its own start.
fn add_dependents(
    state: &State,
    effects: &mut BTreeMap<ServiceId, Effect>,
    budget: &mut Budget,
) -> Result<(), Exhausted> {
    let restarted: BTreeSet<ServiceId> = effects
        .iter()
        .filter(|(_, it)| matches!(it.outcome, Outcome::BackWithin(_)))
        .map(|(id, _)| *id)
        .collect();

    // No chain is longer than the number of services, so this also ends with a cycle.
    let mut rounds_left = state.services().count();
    let mut has_changed = effects.values().any(|it| it.outcome != Outcome::Continues);

    while std::mem::take(&mut has_changed) && rounds_left > 0 {
        rounds_left -= 1;
        budget.spend(state.services().count())?;

        for service in state.active_services().filter(|it| !it.spec.mode.is_job()) {
            for name in causes::needed_services(service) {
                let needed = state.service_named(name.as_str());
                let Some(mut of_needed) = needed.and_then(|it| effects.get(&it.id)).cloned() else {
                    continue;
                };
                if let Outcome::BackWithin(time) = &mut of_needed.outcome
                    && restarted.contains(&service.id)
                {
                    *time += Duration::from_secs(fastest_start(state, service).as_secs());
                }

                let own = effects.get(&service.id).map(|it| it.outcome.downtime());
                if of_needed.outcome.downtime() <= own.unwrap_or_default()
                    || !state.tasks_of(service.id).any(|it| is_active(state, it))
                {
                    continue;
                }

                let unaffected = || service_effect(service, Outcome::Continues);
                inherit(
                    effects.entry(service.id).or_insert_with(unaffected),
                    &service.spec.name,
                    name,
                    of_needed,
                );
                has_changed = true;
            }
        }
    }
    Ok(())
}

fn inherit(effect: &mut Effect, service: &Name, needed: &Name, mut of_needed: Effect) {
    if of_needed.outcome.cause().is_some() {
        effect.outcome = stays_down(causes::needs(service, needed));
        effect
            .caveats
            .retain(|it| matches!(it, Caveat::LosesChanges(_)));
        return;
    }

    of_needed.caveats.retain(|it| !effect.caveats.contains(it));
    effect.caveats.extend(of_needed.caveats);
    effect.outcome = of_needed.outcome;
}

/// The nodes elect the holder of a floating address among themselves, also without a leader.
fn address_effects(state: &State, node: &Node) -> Vec<Effect> {
    let held = &node.description.floating_addresses;
    let mut effects = Vec::new();

    for floating in state
        .floating_addresses()
        .filter(|it| held.contains(&it.address))
    {
        let remains = |other| other != node.id && state.is_up(other);
        let outcome = if state.mapped_address(floating).electable(remains).is_empty() {
            stays_down(causes::no_node_for_address(floating.address))
        } else {
            Outcome::BackWithin(DETECTION)
        };

        effects.push(Effect {
            subject: Affected::Address(floating.address),
            domain: None,
            outcome,
            caveats: Vec::new(),
        });
    }
    effects
}

fn stays_down(cause: Problem) -> Outcome {
    Outcome::StaysDown(Box::new(cause))
}

fn service_effect(service: &Service, outcome: Outcome) -> Effect {
    Effect {
        subject: Affected::Service(service.spec.name.clone()),
        domain: service.spec.domains.first().map(|it| it.name.clone()),
        outcome,
        caveats: Vec::new(),
    }
}

/// Whether the task runs or starts, on a node that is up.
fn is_active(state: &State, task: &Task) -> bool {
    let is_node_up = task.placement.node().is_some_and(|it| state.is_up(it));
    is_node_up && task.is_live() && task.desired == DesiredState::Running
}

/// Whether the task is one of two in a stop-first update or move: the one that is stopping, or the
/// prepared one that waits for that.
fn is_handing_over(state: &State, task: &Task) -> bool {
    let is_stopping = |it: &Task| !it.is_live() && it.status.state == TaskState::Running;
    let mut of_slot = state
        .tasks_of(task.service)
        .filter(|it| it.slot == task.slot);

    if is_stopping(task) {
        of_slot.any(|it| it.is_prepared())
    } else {
        task.is_prepared() && of_slot.any(|it| is_stopping(it))
    }
}

pub(super) fn is_running(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running && is_active(state, task)
}
