//! Reconciles the actual state with the desired state. New services, failures and failover all take
//! the same path.
//!
//! Events only mark what has to be checked. [`Planner::plan`] then reads the state, and its stages
//! write their decisions into a [`Draft`]: eviction stops tasks that must leave their node, the
//! orchestrator creates and stops tasks, the reaper removes old ones, and the scheduler chooses
//! nodes. The result is a list of changes, which the leader commits.

pub(crate) mod anonymous_volumes;
mod at_most_one;
pub(crate) mod autoscaler;
pub(crate) mod crash_loop;
mod dependencies;
pub mod draft;
pub(crate) mod eviction;
mod image_history;
pub(crate) mod memory;
pub mod orchestrator;
pub(crate) mod outage;
pub mod pending_reason;
pub(crate) mod previous_writer;
mod reaper;
pub(crate) mod rebalance;
mod reconcile_outcome;
mod replacements;
pub(crate) mod replications;
pub mod reported_state;
pub(crate) mod restart;
pub(crate) mod rolling_update;
pub mod scheduler;
mod sidecars;
pub mod task_counts;
pub(crate) mod update_policy;
mod volumes;

pub use reaper::TASK_HISTORY_DEFAULT;

use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::state::State;
use crate::state::change::{Change, ConfigChange, NetworkChange};
use crate::state::outcome::Event;
use crate::state::primaries;
use common::node::NodeState;
use common::service::Service;
use common::task::Task;
use common::volume::VolumeName;
use common::{NodeId, ServiceId, TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Limits the new tasks of a plan, and so the size of a log entry. The next plan creates the rest.
pub const CREATED_PER_PLAN_MAX: usize = 4_000;
/// A plan ends when it has checked so many tasks, so that heartbeats do not wait for it.
const CHECKED_PER_PLAN_MAX: usize = 20_000;

/// Decides the changes that reconcile the actual state of the cluster with the desired state. It
/// keeps only what to check next, and the recent load of services. That may be lost at any time:
/// [`Event::Resync`] marks everything for a check.
#[derive(Debug, Default)]
pub struct Planner {
    /// The services that the next plan checks.
    dirty: BTreeSet<ServiceId>,
    /// Where the last plan has reached its limit. The services take turns, so that none starves.
    resume_at: ServiceId,
    /// Services that wait for a point in time.
    timers: BTreeMap<ServiceId, Timestamp>,
    /// A service, config or network changed, so some configs or networks may be unused now.
    unused_due: bool,
    /// Nodes that reported their volumes, or whose tasks with volumes changed.
    volumes_due: BTreeSet<NodeId>,
    /// Tasks may have to follow a volume to its primary, or be free to leave a node that is down.
    primaries_changed: bool,
    created_max: usize,
    autoscaler: autoscaler::Autoscaler,
    outage: outage::Outage,
    rebalancer: rebalance::Rebalancer,
    replicator: replications::Replicator,
}

/// The result of one run of the planner: the changes to commit, and when to plan again.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub wake_at: Option<Timestamp>,
    /// Tasks without a node, and prepared tasks that must not start yet, each with the reason.
    pub waiting: BTreeMap<TaskId, PendingReason>,
    /// The volumes about which the leader needs reports, such as to place tasks.
    pub inspected: BTreeSet<VolumeName>,
    /// The plan reached its limit. The next plan has to continue.
    pub unfinished: bool,
}

impl Plan {
    /// Updates the reasons why tasks wait. Prepared tasks keep an earlier reason, because a plan
    /// covers only the services that changed.
    pub fn update_waiting(&self, waiting: &mut BTreeMap<TaskId, PendingReason>, state: &State) {
        waiting.retain(|task, _| state.task(*task).is_some_and(|it| it.is_prepared()));
        waiting.extend(self.waiting.iter().map(|(task, why)| (*task, why.clone())));
    }
}

impl Planner {
    pub fn new(created_max: usize) -> Planner {
        Planner {
            created_max,
            ..Planner::default()
        }
    }

    pub fn on_event(&mut self, state: &State, event: Event) {
        self.mark_moves_due(state, event);
        if matches!(
            event,
            Event::ServiceChanged(_)
                | Event::NodeChanged(_)
                | Event::VolumesChanged
                | Event::Resync
        ) {
            self.replicator.mark_due();
        }

        match event {
            Event::ServiceChanged(service) => {
                self.unused_due = true;
                self.mark_changed(state, service);
                self.autoscaler.mark_due(service);
                // The new spec may give a volume an owner or a primary.
                self.primaries_changed |= state.service(service).is_some_and(|it| has_volumes(it));
                self.volumes_due
                    .extend(anonymous_volumes::tasks_with_names(state, service).map(|it| it.0));
            }
            Event::TaskChanged {
                service,
                task,
                node,
            } => {
                self.mark_changed(state, service);

                if let Some(node) = node
                    && let Some(task) = state.task(task)
                    && mounts_volumes(state, task)
                {
                    self.volumes_due.insert(node);
                    self.replicator.mark_due();
                }
            }
            // A changed node affects the services that run on it, and every global service.
            Event::NodeChanged(node) => {
                self.volumes_due.insert(node);
                self.dirty.extend(state.services_on(node));
                self.dirty.extend(orchestrator::global_services(state));

                // The last external container may have left the network of a removed stack.
                let mut networks = state.networks();
                self.unused_due |= networks.any(|it| it.spec.attachable && it.spec.stack.is_some());

                // The node may now match the constraints of a task that waits on a down one.
                if state.is_up(node) {
                    let constrained = state
                        .services()
                        .filter(|it| !it.spec.task.constraints.is_empty());
                    self.dirty.extend(constrained.map(|it| it.id));
                }
            }
            Event::Resync => {
                self.unused_due = true;
                self.dirty.extend(state.services().map(|it| it.id));
                self.volumes_due.extend(state.nodes().map(|it| it.id));
            }
            Event::VolumesChanged => {
                self.volumes_due.extend(state.nodes().map(|it| it.id));
                self.primaries_changed = true;
            }
            Event::ConfigChanged(_) | Event::NetworkChanged(_) => self.unused_due = true,
            // Tasks that wait for an image are placed in every plan.
            Event::ClusterChanged
            | Event::LoginsChanged
            | Event::AlertsChanged
            | Event::DomainsChanged
            | Event::DeploymentChanged => {}
        }
    }

    /// Tasks may have to leave unreachable nodes, spread to a node that is ready, or follow data.
    fn mark_moves_due(&mut self, state: &State, event: Event) {
        match event {
            Event::NodeChanged(node) => {
                self.outage.mark_due();

                let node = state.node(node);
                if node.is_some_and(|it| it.status.state == NodeState::Ready) {
                    self.rebalancer.mark_all_due();
                }
            }
            Event::Resync | Event::VolumesChanged => {
                self.outage.mark_due();
                self.rebalancer.mark_all_due();
            }
            Event::ServiceChanged(service) => {
                self.outage.mark_due();
                self.rebalancer.mark_followers_due(state, service);
            }
            Event::TaskChanged { .. }
            | Event::ConfigChanged(_)
            | Event::NetworkChanged(_)
            | Event::ClusterChanged
            | Event::LoginsChanged
            | Event::AlertsChanged
            | Event::DomainsChanged
            | Event::DeploymentChanged => {}
        }
    }

    /// Marks the service. If it is ending, the services on which it depends may be next.
    fn mark_changed(&mut self, state: &State, service: ServiceId) {
        self.dirty.insert(service);

        match state.service(service) {
            Some(service) if dependencies::is_ending(service) => {
                self.dirty
                    .extend(dependencies::ending_dependencies(state, service));
            }
            Some(_) => {}
            None => {
                self.dirty
                    .extend(dependencies::ending_services(state).map(|it| it.id));
            }
        }
    }

    /// Call this when a node has reported its volumes.
    pub fn on_volumes_reported(&mut self, node: NodeId) {
        self.volumes_due.insert(node);
        self.replicator.mark_due();
    }

    /// Call this when a node has reported on its replications.
    pub fn on_replications_reported(&mut self) {
        self.replicator.mark_due();
    }

    /// Call this when a node has reported the load of one of the service's tasks.
    pub fn on_load_reported(&mut self, service: ServiceId) {
        self.autoscaler.mark_due(service);
    }

    /// Call this when a node is no longer overloaded, so that tasks can spread to it.
    pub fn on_overload_ended(&mut self) {
        self.rebalancer.mark_all_due();
    }

    pub fn mark_dirty(&mut self, service: ServiceId) {
        self.dirty.insert(service);
    }

    /// Estimates how many tasks, nodes, services and volumes the next plan reads.
    pub(crate) fn estimate_work(&self, state: &State, now: Timestamp) -> usize {
        let due = self.timers.iter().filter(|(_, at)| **at <= now);
        let mut services = self.dirty.clone();
        services.extend(due.map(|(id, _)| *id));
        services.extend(state.unplaced().map(|it| it.service));
        let tasks: usize = services.iter().map(|it| state.task_count_of(*it)).sum();

        // All nodes are candidates for each service and each standby.
        let searches = 1 + services.len() + state.standbys().count() + state.snapshots().count();
        let volumes = state.volumes().count() * (1 + self.volumes_due.len());

        tasks + searches * state.node_count() + volumes + state.services().count()
    }

    /// Plans all services that are marked for a check. `wake_at` is the time of the next plan if no
    /// event comes first.
    pub fn plan(&mut self, mut draft: Draft<'_>) -> Plan {
        if std::mem::take(&mut self.primaries_changed) {
            let affected = draft
                .state
                .services()
                .filter(|it| has_volumes(it) || !it.spec.depends_on.is_empty());
            self.dirty.extend(affected.map(|it| it.id));
        }

        // A sidecar and its owner depend on each other's tasks and data. Clusters have few of them.
        for sidecar in draft.state.sidecars() {
            let owner = draft.state.network_owner_of(sidecar);
            self.dirty
                .extend(owner.into_iter().chain([sidecar]).map(|it| it.id));
        }

        let replacements = self.outage.evict(&mut draft);
        for (service, _) in replacements.keys() {
            self.dirty.insert(*service);
        }

        let unfinished = self.plan_services(&mut draft);
        self.autoscaler.plan(&mut draft);

        if std::mem::take(&mut self.unused_due) {
            remove_unused(&mut draft);
        }
        self.volumes_due
            .extend(volumes::removing_nodes(draft.state));
        for node in std::mem::take(&mut self.volumes_due) {
            volumes::record_reported_volumes(&mut draft, node);
        }
        volumes::inspect_paths_of_former_members(&mut draft);

        let mut waiting = scheduler::place(&mut draft, &replacements);
        self.primaries_changed = draft.has_new_primaries();

        // Prepared tasks may wait for a task of another service, so every plan checks them.
        let prepared = draft.take_waiting();
        for task in prepared.keys().filter_map(|it| draft.task(*it)) {
            self.dirty.insert(task.service);
        }
        waiting.extend(prepared);
        rolling_update::fail_updates_without_image(&mut draft, &waiting);

        self.replicator.plan(&mut draft);

        // Only services that this plan has reconciled may be rebalanced.
        if !unfinished {
            self.rebalancer.plan(&mut draft);
        }

        for at in self.timers.values() {
            draft.wake_at(*at);
        }

        let inspected = draft.take_inspected();
        let (changes, wake_at) = draft.finish();
        Plan {
            changes,
            wake_at,
            waiting,
            inspected,
            unfinished,
        }
    }

    /// Reconciles the marked services. Returns whether some are left for the next plan.
    fn plan_services(&mut self, draft: &mut Draft<'_>) -> bool {
        let due = self.timers.extract_if(.., |_, at| *at <= draft.now.at);
        self.dirty.extend(due.map(|(id, _)| id));

        let first = std::mem::take(&mut self.resume_at);
        let mut checked = 0;
        while let Some(id) = self.next_dirty(first) {
            if checked >= CHECKED_PER_PLAN_MAX {
                self.resume_at = id;
                return true;
            }

            self.dirty.remove(&id);
            self.timers.remove(&id);
            let Some(service) = draft.service(id) else {
                continue;
            };
            self.rebalancer.mark_due(id);

            let created_before = draft.created();
            let budget = self.created_max.saturating_sub(created_before);
            match reconcile_service(draft, service, budget) {
                ReconcileOutcome::Done => {}
                ReconcileOutcome::RequeueAt(at) => {
                    self.timers.insert(id, at);
                }
                ReconcileOutcome::PlanFull => {
                    // A service that had the whole budget lets the others go first next time.
                    let had_its_turn = budget == self.created_max;
                    self.resume_at = if had_its_turn {
                        ServiceId(id.0.wrapping_add(1))
                    } else {
                        id
                    };
                    self.dirty.insert(id);
                    return true;
                }
            }

            checked += draft.state.task_count_of(id);
            // For new tasks, the scheduler checks all nodes.
            if draft.created() > created_before {
                checked += draft.state.node_count() / 2;
            }
        }
        false
    }

    /// Returns the next marked service from `first` on, and then those before it.
    fn next_dirty(&self, first: ServiceId) -> Option<ServiceId> {
        self.dirty.range(first..).chain(&self.dirty).next().copied()
    }
}

/// Runs the stages that concern one service. They create at most `budget` tasks.
fn reconcile_service(draft: &mut Draft<'_>, service: &Service, budget: usize) -> ReconcileOutcome {
    anonymous_volumes::record_those_of_image(draft, service);

    let evicts_at = eviction::evict(draft, service);
    let moves_at = rebalance::continue_move(draft, service);
    let outcome = orchestrator::orchestrate(draft, service, budget);
    let reaps_at = reaper::reap(draft, service);

    outcome
        .requeue_at(evicts_at)
        .requeue_at(moves_at)
        .requeue_at(reaps_at)
}

fn remove_unused(draft: &mut Draft<'_>) {
    for config in draft.state.unused_configs() {
        draft.push(Change::Config(ConfigChange::Remove { config }));
    }
    for network in draft.state.unused_networks() {
        draft.push(Change::Network(NetworkChange::Remove { network }));
    }
}

fn mounts_volumes(state: &State, task: &Task) -> bool {
    state
        .service(task.service)
        .is_some_and(|it| primaries::has_sources(it, it.task_spec(task.template)))
}

/// Whether any spec of the service has volumes. Tasks of previous specs may still run.
fn has_volumes(service: &Service) -> bool {
    let mut previous = service.history.iter().map(|it| &it.spec.task);
    primaries::has_sources(service, &service.spec.task)
        || previous.any(|it| primaries::has_sources(service, it))
}
