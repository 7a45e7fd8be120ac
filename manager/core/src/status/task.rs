//! The state of a task and the remark that explains it.

use super::{ClusterView, failover};
use crate::planner::crash_loop;
use crate::planner::pending_reason::PendingReason;
use crate::state::lookup;
use crate::state::obstacles;
use crate::state::primaries;
use common::Stamp;
use common::network::{Port, PortMode};
use common::node::{Node, NodeState, UnsupportedLimit};
use common::service::{RestartCondition, Service, TaskSpec};
use common::status::TaskView;
use common::task::{DesiredState, Observation, Task, TaskState};

pub(super) const KEEPS_COMPLETING: &str =
    r#"it keeps exiting with 0; if it should run once, set `restart: "no"`"#;

pub fn task(view: ClusterView<'_>, task: &Task) -> TaskView {
    let state = view.state;
    let spec = state.task_spec(task);
    let node_id = task.placement.node();
    let (observed, since) = observed(view, task);
    TaskView {
        id: task.id,
        service: task.service,
        service_name: lookup::service_name(state, task.service),
        slot: task.slot,
        template: task.template,
        addresses: task.addresses.clone(),
        image: spec.map_or_else(String::new, |it| it.container.image.as_given().to_owned()),
        container_name: spec.and_then(|it| it.container.name.clone()),
        host_ports: host_ports(view, task),
        node_name: node_id.map_or_else(String::new, |it| lookup::node_name(state, it)),
        node: node_id,
        node_is_down: node_id.is_some_and(|it| !view.state.is_up(it)),
        desired: task.desired,
        is_job: state
            .service(task.service)
            .is_some_and(|it| it.spec.mode.is_job()),
        state: observed.state,
        since,
        created: task.created,
        remark: with_back_off(view, task, remark(view, task, &observed)),
        lacks_image: view
            .waiting
            .get(&task.id)
            .is_some_and(PendingReason::lacks_image),
        failure: observed.failure,
        primary: super::volumes::primary_of_task(state, task),
    }
}

/// Returns the latest state of a task, which may not be stored yet, and when it began.
pub(super) fn observed(view: ClusterView<'_>, task: &Task) -> (Observation, Stamp) {
    let stored = &task.status;
    if let Some((latest, since)) = view.reported.newer_than(task.id, stored.state) {
        return (latest.clone(), *since);
    }
    if stored.state < TaskState::Pending && view.waiting.contains_key(&task.id) {
        return (Observation::of(TaskState::Pending), task.created);
    }

    if let Some(since) = replaced_before_placement(view, task) {
        let message = "replaced before it had a node".to_owned();
        let observed = Observation {
            message,
            ..Observation::of(TaskState::Shutdown)
        };
        return (observed, since);
    }

    let observed = Observation {
        failure: stored.failure.clone(),
        ..Observation::of(stored.state)
    };
    (observed, stored.since)
}

/// Returns when a task that never had a node was replaced. No agent reports the end of such a task,
/// so it counts as ended when its replacement was created.
fn replaced_before_placement(view: ClusterView<'_>, task: &Task) -> Option<Stamp> {
    let is_unplaced = task.placement.node().is_none() && !task.status.state.is_terminal();
    if !is_unplaced || task.desired <= DesiredState::Running {
        return None;
    }

    let same_slot = view
        .state
        .tasks_of(task.service)
        .filter(|it| it.slot == task.slot);
    let later = same_slot
        .map(|it| it.created)
        .filter(|it| it.at > task.created.at);
    Some(later.min_by_key(|it| it.at).unwrap_or(task.status.since))
}

fn host_ports(view: ClusterView<'_>, task: &Task) -> Vec<Port> {
    if !task.is_live() {
        return Vec::new();
    }

    let service = view.state.service(task.service);
    let ports = service.into_iter().flat_map(|it| &it.spec.ports);
    ports
        .filter(|it| it.mode == PortMode::Host)
        .cloned()
        .collect()
}

/// Adds the time until the next restart to the remark of the last task of a slot in a crash loop.
fn with_back_off(view: ClusterView<'_>, task: &Task, remark: String) -> String {
    if task.is_live() || view.now.at.since(task.created.at) > crash_loop::INTERVAL_MAX {
        return remark;
    }

    let slot = view
        .state
        .tasks_of(task.service)
        .filter(|it| it.slot == task.slot);
    let mut history: Vec<&Task> = slot.map(|it| &**it).collect();
    history.sort_by_key(|it| (it.created.at, it.id));
    let node = |id| view.state.node(id).map(|it| &**it);
    let service = view.state.service(task.service);
    let next = service.and_then(|it| crash_loop::next_start(it, &history, node));
    let next = next.filter(|it| *it > view.now.at && history.last() == Some(&task));
    let Some(wait) = next.map(|it| it.since(view.now.at).as_secs() + 1) else {
        return remark;
    };

    let cause = if remark.is_empty() {
        "its node went down"
    } else {
        &remark
    };

    format!("{cause}; crash loop, next restart in {wait} s")
}

/// Whether the task and an earlier one of its slot have ended soon, and without an error. Docker
/// Compose runs a service without `restart` once, but a cluster keeps it running.
pub(super) fn keeps_completing(view: ClusterView<'_>, task: &Task) -> bool {
    let has_completed_soon = |it: &Task| {
        let lifetime = it.status.since.at.since(it.ran.unwrap_or(it.created.at));
        it.status.state == TaskState::Complete
            && it.desired <= DesiredState::Running
            && lifetime < crash_loop::STABLE_AFTER
    };
    let is_kept_running = |it: &Service| {
        !it.spec.mode.is_job() && it.spec.task.restart.condition == RestartCondition::Any
    };

    let service = view.state.service(task.service);
    if !has_completed_soon(task) || !service.is_some_and(|it| is_kept_running(it)) {
        return false;
    }

    let mut of_slot = view
        .state
        .tasks_of(task.service)
        .filter(|it| it.slot == task.slot);
    of_slot.any(|it| it.created.at < task.created.at && has_completed_soon(it))
}

fn remark(view: ClusterView<'_>, task: &Task, observed: &Observation) -> String {
    if let Some(failure) = &observed.failure {
        return failure.to_string();
    }
    if keeps_completing(view, task) {
        return KEEPS_COMPLETING.to_owned();
    }
    if let Some(overload) = view.reported.delaying_overload(task)
        && task.placement.node().is_some_and(|it| view.state.is_up(it))
    {
        return format!("its node is overloaded: {}", overload.detail);
    }
    if !observed.message.is_empty() {
        return observed.message.clone();
    }
    if let Some(reason) = view.waiting.get(&task.id) {
        return reason.describe(view.now.at);
    }
    if observed.state.is_terminal() {
        return String::new();
    }

    let Some(node_id) = task.placement.node() else {
        return String::new();
    };
    let Some(node) = view.state.node(node_id) else {
        return "its node was removed".to_owned();
    };

    if task.is_live() {
        let spec = view.state.task_spec(task);
        let remark = spec
            .map(|it| remark_of_live(view, task, it, node))
            .unwrap_or_default();
        if !remark.is_empty() {
            return remark;
        }
    }

    match &node.status.state {
        NodeState::Down(reason) => format!("its node is down: {reason}"),
        NodeState::Joining | NodeState::Ready => String::new(),
    }
}

/// Returns why the task cannot move to another node, or which of its settings have no effect on its
/// node.
fn remark_of_live(view: ClusterView<'_>, task: &Task, spec: &TaskSpec, node: &Node) -> String {
    if node.status.state.is_down() {
        if let Some(volume) = primaries::pinning_volume(view.state, task, node.id) {
            return format!("waits for its node, which holds its {}", volume.describe());
        }
        if let Some(delay) = failover::of_task(view, task, node) {
            return delay;
        }
    }

    let limits = spec.limits;
    let unsupported = node
        .description
        .engine
        .unsupported_limits
        .iter()
        .filter(|it| match it {
            UnsupportedLimit::MemoryLimit => limits.memory_bytes > 0,
            UnsupportedLimit::CpuLimit => limits.cpu_nanos > 0,
            UnsupportedLimit::PidsLimit => spec.pids_max.is_some(),
        });

    let mut remarks: Vec<String> = unsupported.map(ToString::to_string).collect();
    remarks.extend(view.reported.message(task.id, task.status.state).cloned());
    let networks = task.addresses.keys().copied();
    remarks.extend(obstacles::of_networks(view.state, node, networks));

    let service = view.state.service(task.service).into_iter();
    let ports = service
        .flat_map(|it| it.ingress_ports())
        .map(|(it, port)| (port.protocol, it));
    remarks.extend(obstacles::of_ports(view.state, ports));
    remarks.join("; ")
}
