//! Rebalancing: spreads the tasks of stateless services evenly again, after a node has returned or
//! joined. It also brings a single replica back to the data of its stack.
//!
//! One task of the whole cluster moves at a time. Its replacement starts first, in the same slot,
//! and the task stops when that has run for a moment. The move is stored with the service.
//!
//! A single replica may be a bot or a mailer, which must not run twice. Unless its user has allowed
//! that, its replacement is only prepared, and starts after the task has stopped.

use crate::planner::draft::Draft;
use crate::planner::memory;
use crate::planner::scheduler::spread::{Move, Spread};
use crate::planner::scheduler::{TaskGroup, stack_affinity};
use crate::state::addresses::fixed_addresses;
use crate::state::change::Change;
use crate::state::primaries::{self, TaskVolume, Tie};
use crate::state::rebalancing::RebalancingChange;
use crate::state::{State, lookup};
use common::container::{Access, ContainerNetwork, Mount, MountSource};
use common::network::EndpointMode;
use common::node::Node;
use common::service::rebalancing::TaskMove;
use common::service::update::{PROGRESS_DEADLINE_DEFAULT, UPDATE_MONITOR_DEFAULT, UpdateOrder};
use common::service::{Mode, Service, ServicePhase};
use common::task::{DesiredState, Failure, Task, TaskState};
use common::volume::{VolumePolicy, is_system_path};
use common::{NodeId, ServiceId, TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node gets tasks when it, the service and the leader have not changed for so long.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// Large clusters check this many tasks and nodes, and then pause.
const CHECKED_PER_PLAN_MAX: usize = 20_000;
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// How soon to check again for a node whose session is not up to date.
const UP_TO_DATE_POLL: Duration = Duration::from_secs(1);

/// Keeps only which services to check.
#[derive(Debug, Default)]
pub(super) struct Rebalancer {
    due: BTreeSet<ServiceId>,
    are_all_due: bool,
    /// Services that wait until a node is steady.
    timers: BTreeMap<ServiceId, Timestamp>,
    paused_until: Timestamp,
}

enum Decision {
    Nothing,
    WaitUntil(Timestamp),
    Start(Move),
}

impl Rebalancer {
    pub(super) fn mark_due(&mut self, service: ServiceId) {
        self.due.insert(service);
    }

    /// Marks the services that prefer the node with this service's data.
    pub(super) fn mark_followers_due(&mut self, state: &State, service: ServiceId) {
        let Some(service) = state.service(service) else {
            return;
        };

        let spec = &service.spec;
        if spec.stack.is_some() && primaries::has_sources(service, &spec.task) {
            let members = state
                .active_services()
                .filter(|it| it.spec.stack == spec.stack);
            self.due.extend(members.map(|it| it.id));
        }
    }

    pub(super) fn mark_all_due(&mut self) {
        self.are_all_due = true;
    }

    pub(super) fn plan(&mut self, draft: &mut Draft<'_>) {
        let now = draft.now.at;
        if self.paused_until <= now {
            let expired = self.timers.extract_if(.., |_, at| *at <= now);
            self.due.extend(expired.map(|(id, _)| id));
            if std::mem::take(&mut self.are_all_due) {
                let services = draft.state.active_services();
                self.due.extend(services.map(|it| it.id));
            }
            self.check_services(draft);
        }

        if self.paused_until > now {
            draft.wake_at(self.paused_until);
        } else if let Some(at) = self.timers.values().min() {
            draft.wake_at(*at);
        }
    }

    fn check_services(&mut self, draft: &mut Draft<'_>) {
        let mut checked = 0;

        while let Some(id) = self.due.first().copied() {
            if checked >= CHECKED_PER_PLAN_MAX {
                self.paused_until = draft.now.at + CHECK_PAUSE;
                return;
            }
            self.timers.remove(&id);

            if let Some(service) = draft.service(id)
                && !super::dependencies::is_ending(service)
            {
                checked += draft.state.task_count_of(id);

                match decide(draft, service, &mut checked) {
                    Decision::Nothing => {}
                    Decision::WaitUntil(at) => {
                        self.timers.insert(id, at);
                    }
                    Decision::Start(next) => {
                        // The service stays due: the end of a move causes the next plan.
                        if !is_any_task_moving(draft) {
                            start_move(draft, service, next);
                        }
                        return;
                    }
                }
            }
            self.due.remove(&id);
        }
    }
}

/// Whether the tasks are stateless, and can be replaced by tasks that start first on other nodes.
fn is_stateless(draft: &Draft<'_>, service: &Service) -> bool {
    let spec = &service.spec;
    let task = &spec.task;
    let kernel = &task.container.kernel;
    let holds_data = |mount: &Mount| match &mount.source {
        MountSource::Bind(bind) if !bind.is_relative && is_system_path(&bind.path) => false,
        MountSource::Bind(_) | MountSource::Volume(_) => mount.access == Access::ReadWrite,
        MountSource::Tmpfs(_) => false,
    };

    // Without a policy, nothing says that another node has the files too.
    let is_on_all_nodes =
        |it: &TaskVolume<'_>| it.tie == Tie::Shared || it.policy == Some(VolumePolicy::None);
    let has_anonymous_volumes = !service.anonymous_volumes(task).is_empty();
    let volumes = primaries::volumes(draft.state, service, task, primaries::FIRST_SLOT);

    let has_own_address = !task.host_ports.is_empty()
        || task.container.network == ContainerNetwork::Host
        || task.container.network.owner().is_some()
        || draft.state.sidecars_of(service).next().is_some()
        || fixed_addresses(task).next().is_some()
        || task.container.name.is_some()
        || task.node_networks().next().is_some()
        || spec.endpoint == EndpointMode::DnsRoundRobin;

    let has_data = task.container.mounts.iter().any(holds_data) || has_anonymous_volumes;
    let has_devices = !kernel.devices.is_empty() || !kernel.device_requests.is_empty();
    let is_tied_to_node = has_data || has_devices || !volumes.iter().all(is_on_all_nodes);
    let starts_slowly = |it: &Task| was_ready_too_early(draft, service, it);

    matches!(spec.mode, Mode::Replicated { .. })
        && !is_tied_to_node
        && !task.at_most_one
        && !has_own_address
        && !draft.tasks_of(service.id).any(starts_slowly)
}

/// A running task has a message if its agent gave up waiting for its port. That does no harm in a
/// task that never listens, such as a worker with the image of a web server.
fn was_ready_too_early(draft: &Draft<'_>, service: &Service, task: &Task) -> bool {
    let Some((report, _)) = draft.reported.newer_than(task.id, TaskState::Starting) else {
        return false;
    };
    let listens = report
        .listening_ports
        .as_ref()
        .is_some_and(|it| !it.tcp.is_empty());
    let has_clients = listens || !service.spec.ports.is_empty();

    let is_running = task.is_live() && report.state == TaskState::Running;
    is_running && has_clients && !report.message.is_empty()
}

/// Whether moving one of the service's tasks would make its spread more even.
pub(crate) fn could_improve(draft: &Draft<'_>, service: &Service) -> bool {
    if !is_movable(draft, service) || !are_all_running(draft, service) {
        return false;
    }

    let group = TaskGroup::of(service, service.template);
    let has_room = |it: &Node| memory::has_room(draft, it, &service.spec.task);
    Spread::of(draft, group).best_move(has_room).is_some()
}

/// Returns the new task of a move, for as long as the old task fills the slot.
pub(crate) fn starting_task(draft: &Draft<'_>, service: &Service) -> Option<TaskId> {
    let TaskMove { old, new } = service.rebalancing.task_move?;
    draft.task(old).is_some_and(Task::is_live).then_some(new)
}

/// Completes or cancels the move of one of the service's tasks. Returns when to check again.
pub(super) fn continue_move(draft: &mut Draft<'_>, service: &Service) -> Option<Timestamp> {
    let task_move = service.rebalancing.task_move?;
    if service.phase != ServicePhase::Active {
        return None;
    }

    if starting_task(draft, service).is_none() {
        return end_move(draft, service, None);
    }

    let Some(new) = draft.task(task_move.new).cloned() else {
        let failure = "the new task could not be created".to_owned();
        return end_move(draft, service, Some(failure));
    };

    let deadline = new.created.at + PROGRESS_DEADLINE_DEFAULT;
    let failure = failure_of(draft, &new, deadline);
    let has_lost_node = !new.is_live() || !draft.may_run(&new);
    let is_cancelled = has_lost_node || service.stop.is_stopped || !is_movable(draft, service);
    if failure.is_some() || is_cancelled {
        // As history of the slot, it would count as the slot's last task.
        draft.raise_desired(new.id, DesiredState::Remove);
        return end_move(draft, service, failure);
    }

    let now = draft.now.at;
    let switch_at = if new.desired == DesiredState::Ready {
        (draft.observed(&new) == TaskState::Ready).then_some(now)
    } else {
        new.ran.map(|it| it + UPDATE_MONITOR_DEFAULT)
    };
    if switch_at.is_none_or(|it| it > now) {
        return switch_at.or(Some(deadline));
    }

    // The task may have failed without a report.
    let node = new.placement.node();
    if !node.is_some_and(|it| draft.reported.is_up_to_date(it)) {
        return Some(now + UP_TO_DATE_POLL);
    }

    draft.raise_desired(task_move.old, DesiredState::Shutdown);
    end_move(draft, service, None)
}

fn failure_of(draft: &Draft<'_>, new: &Task, deadline: Timestamp) -> Option<String> {
    let cause = match &new.status.failure {
        Some(failure) => failure.to_string(),
        None if new.status.state.is_terminal() => "it has ended".to_owned(),
        None if new.ran.is_none() && deadline <= draft.now.at => "it does not start".to_owned(),
        None => return None,
    };

    let node = lookup::node_name(draft.state, new.placement.node()?);
    let slot = lookup::slot_name(draft.state, new);
    Some(format!("{slot} on {node}: {cause}"))
}

/// Records the end of the move. Returns `None`, because nothing has to be checked later.
fn end_move(
    draft: &mut Draft<'_>,
    service: &Service,
    failure: Option<String>,
) -> Option<Timestamp> {
    draft.push(Change::Rebalancing {
        service: service.id,
        change: RebalancingChange::EndMove { failure },
    });
    None
}

/// Decides on the service's next move. Adds the number of nodes that it has checked to `checked`.
fn decide(draft: &Draft<'_>, service: &Service, checked: &mut usize) -> Decision {
    if service.rebalancing.task_move.is_some() || service.spec.no_rebalance {
        return Decision::Nothing;
    }
    if !is_movable(draft, service) || !are_all_running(draft, service) {
        return Decision::Nothing;
    }

    let is_stopping = |it: &Task| it.desired > DesiredState::Running && draft.may_run(it);
    if draft.tasks_of(service.id).any(is_stopping) {
        return Decision::Nothing;
    }
    if !may_be_uneven(draft, service) && !stack_affinity::applies_to(service) {
        return Decision::Nothing;
    }

    *checked += draft.state.node_count();
    choose_move(draft, service)
}

fn may_be_uneven(draft: &Draft<'_>, service: &Service) -> bool {
    let shares_a_node = tasks_by_node(draft, service)
        .values()
        .any(|it| it.len() > 1);
    shares_a_node || !service.spec.task.spread.is_empty()
}

fn choose_move(draft: &Draft<'_>, service: &Service) -> Decision {
    let mut retry_at: Option<Timestamp> = None;
    let accepts = |node: &Node| {
        let Some(at) = earliest_move_to(draft, service, node) else {
            return false;
        };
        if at > draft.now.at {
            retry_at = Some(retry_at.map_or(at, |it| it.min(at)));
            return false;
        }
        memory::has_room(draft, node, &service.spec.task)
    };

    let group = TaskGroup::of(service, service.template);

    match Spread::of(draft, group).best_move(accepts) {
        Some(next) => Decision::Start(next),
        None => retry_at.map_or(Decision::Nothing, Decision::WaitUntil),
    }
}

/// Returns when the node may get a task of the service. `None` means that a task would probably
/// fail there again, until the node or the service changes.
fn earliest_move_to(draft: &Draft<'_>, service: &Service, node: &Node) -> Option<Timestamp> {
    let node_changed_at = node.updated.at.max(node.status.since.at);
    let changed_at = node_changed_at.max(service.updated.at);
    let has_failed_there = |task: &Task| {
        task.placement.node() == Some(node.id)
            && task.created.at >= changed_at
            && task.desired <= DesiredState::Running
            && task.status.failure.as_ref().is_some_and(may_recur)
    };
    let failed_move = service.rebalancing.failed_move.as_ref();
    if failed_move.is_some_and(|it| it.at >= changed_at)
        || draft.tasks_of(service.id).any(has_failed_there)
    {
        return None;
    }

    let update_end = service
        .update
        .as_ref()
        .map(|it| it.since.at)
        .unwrap_or_default();
    let quiet_since = changed_at.max(update_end).max(draft.reported.leader_since);
    Some(node.status.schedulable_at.max(quiet_since + STEADY_AFTER))
}

/// A task that has only lost its container, as in a reboot or with a new card, says nothing about
/// the next one.
fn may_recur(failure: &Failure) -> bool {
    !matches!(failure, Failure::MachineRestarted | Failure::ContainerGone)
}

fn start_move(draft: &mut Draft<'_>, service: &Service, next: Move) {
    let tasks = tasks_by_node(draft, service);
    let Some(old) = tasks.get(&next.from).and_then(|it| it.last()) else {
        return;
    };
    let slot = old.slot;
    let old = old.id;

    let may_run_twice =
        !stack_affinity::is_single(service) || service.spec.update.order == UpdateOrder::StartFirst;
    let desired = if may_run_twice {
        DesiredState::Running
    } else {
        DesiredState::Ready
    };

    let new = draft.create_task_of(service, slot, service.template, desired);
    draft.place(new, next.to);

    let change = RebalancingChange::StartMove(TaskMove { old, new });
    draft.push(Change::Rebalancing {
        service: service.id,
        change,
    });
}

fn is_any_task_moving(draft: &Draft<'_>) -> bool {
    draft
        .state
        .active_services()
        .any(|it| it.rebalancing.task_move.is_some())
}

fn is_movable(draft: &Draft<'_>, service: &Service) -> bool {
    let update = service.update.as_ref().map(|it| it.state);
    let is_updating = update.is_some_and(|it| it.is_under_way() || it.is_paused());
    !is_updating && is_stateless(draft, service)
}

fn are_all_running(draft: &Draft<'_>, service: &Service) -> bool {
    let mut replicas = 0;
    for task in draft.tasks_of(service.id).filter(|it| it.is_live()) {
        if task.status.state != TaskState::Running || !draft.may_run(task) {
            return false;
        }
        replicas += 1;
    }

    service.spec.mode == Mode::Replicated { replicas }
}

/// Returns the live tasks of each node, ordered by their slots.
fn tasks_by_node<'a>(draft: &'a Draft<'_>, service: &Service) -> BTreeMap<NodeId, Vec<&'a Task>> {
    let mut tasks: BTreeMap<NodeId, Vec<&Task>> = BTreeMap::new();
    for task in draft.tasks_of(service.id).filter(|it| it.is_live()) {
        if let Some(node) = task.placement.node() {
            tasks.entry(node).or_default().push(task);
        }
    }

    for on_node in tasks.values_mut() {
        on_node.sort_by_key(|it| it.slot);
    }
    tasks
}
