//! Checks on failovers and rebalancing: what must wait, and what must have happened in the end.

use super::{Rule, Violation};
use crate::bootstrap;
use crate::machine::Membership;
use crate::world::World;
use common::NodeId;
use common::network::EndpointMode;
use common::node::resources::Resources;
use common::node::{Availability, DownReason, Node, NodeState};
use common::service::rebalancing::TaskMove;
use common::service::{Mode, Service, ServicePhase};
use common::task::{DesiredState, Task, TaskState};
use manager_core::state::change::{Batch, Change};
use manager_core::state::rebalancing::RebalancingChange;
use manager_core::state::{State, primaries};
use std::time::Duration;

const OUTAGE_WAIT_MIN: Duration = Duration::from_secs(15);
const JOB_WAIT_MIN: Duration = Duration::from_secs(60);

/// How long a task must stay on its node, which is down. `None`: it must leave at once.
pub(crate) fn wait_on(node: &Node, service: &Service, task: &Task) -> Option<Duration> {
    let NodeState::Down(reason) = &node.status.state else {
        return None;
    };

    match reason {
        _ if task.desired == DesiredState::Ready => None,
        DownReason::ShutDown | DownReason::Left => None,
        _ if service.spec.mode.is_job() => Some(JOB_WAIT_MIN),
        DownReason::Unreachable(_) => Some(OUTAGE_WAIT_MIN),
        DownReason::Silent { .. } | DownReason::EngineUnavailable { .. } => None,
    }
}

pub(crate) fn violations(before: &State, batch: &Batch, after: &State) -> Vec<Violation> {
    let mut found = Vec::new();

    for change in &batch.changes {
        if let Change::RaiseDesired {
            task,
            desired: DesiredState::Shutdown,
        } = change
            && let Some(task) = before.task(*task)
        {
            found.extend(evicted_too_early(before, after, task));
            found.extend(stopped_before_its_move(before, after, task));
        }

        if let Change::Rebalancing {
            service,
            change: RebalancingChange::StartMove(_),
        } = change
        {
            found.extend(
                before
                    .service(*service)
                    .and_then(|it| wrong_move(before, it)),
            );
        }
    }
    found
}

fn evicted_too_early(before: &State, after: &State, task: &Task) -> Option<Violation> {
    let service = before.service(task.service)?;
    let node = after.node(task.placement.node()?)?;
    let wait = wait_on(node, service, task)?;

    // A user has chosen how long the failover of a volume waits, or has given it another primary.
    // One plan can both stop a task for a move, and give that move up.
    let volumes = primaries::volumes_of_task(after, task);
    let is_leaving = volumes.iter().any(|it| {
        before.stopping_operation(&it.name).is_some()
            || after.stopping_operation(&it.name).is_some()
            || after
                .primary(&it.name)
                .is_some_and(|primary| it.tie == primaries::Tie::Primary && primary != node.id)
    });

    let has_other_reason = node.spec.availability == Availability::Drain
        || is_leaving
        || service.stop.is_stopped
        || service.update.is_some()
        || service.rebalancing.task_move.is_some()
        || service.is_of_earlier_run(task.created);
    let waited = after.clock().at.since(node.status.since.at);

    (waited < wait && !has_other_reason).then(|| {
        let detail = format!("{} is stopped after {waited:?} on {}", task.id, node.id);
        Violation {
            rule: Rule::OutageWaits,
            detail,
        }
    })
}

fn stopped_before_its_move(before: &State, after: &State, task: &Task) -> Option<Violation> {
    let TaskMove { old, new } = before.service(task.service)?.rebalancing.task_move?;
    let node = after.node(task.placement.node()?)?;

    let may_stay = !node.status.state.is_down() && node.spec.availability != Availability::Drain;
    let is_updated = before.service(task.service)?.template != before.task(new)?.template;
    let runs = after
        .task(new)
        .is_some_and(|it| it.is_live() && it.status.state == TaskState::Running);
    let stops_first = before.task(new)?.desired == DesiredState::Ready;

    (task.id == old && may_stay && !is_updated && !runs && !stops_first).then(|| {
        let detail = format!("{old} is stopped, but {new} does not run");
        Violation {
            rule: Rule::SafeRebalancing,
            detail,
        }
    })
}

fn wrong_move(before: &State, service: &Service) -> Option<Violation> {
    let why = if !is_stateless(service) {
        "it is not stateless"
    } else if service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_under_way())
    {
        "it is being updated"
    } else if before
        .active_services()
        .any(|it| it.rebalancing.task_move.is_some())
    {
        "another task moves"
    } else {
        return None;
    };

    let detail = format!("a task of {} moves, but {why}", service.spec.name);
    Some(Violation {
        rule: Rule::SafeRebalancing,
        detail,
    })
}

fn is_stateless(service: &Service) -> bool {
    matches!(service.spec.mode, Mode::Replicated { .. })
        && !bootstrap::has_data(&service.spec.task)
        && !service.spec.task.at_most_one
        && service.spec.endpoint == EndpointMode::VirtualIp
}

/// Tasks that fit on any node, but stay on one that has been down for long.
pub(crate) fn stranded_tasks(world: &World) -> Vec<Violation> {
    let state = world.log.state();
    let is_stranded = |task: &Task| {
        let is_free = state
            .task_spec(task)
            .is_some_and(|it| it.reservations == Resources::NONE && !bootstrap::has_data(it));
        let is_global = state
            .service(task.service)
            .is_some_and(|it| it.spec.mode.is_per_node());
        task.is_live()
            && is_free
            && !is_global
            && task.placement.node().is_some_and(|it| !state.is_up(it))
    };

    let stranded = state.tasks().filter(|it| is_stranded(it));
    let details = stranded.map(|it| format!("{} is still on a node that is down", it.id));
    details
        .map(|detail| Violation {
            rule: Rule::NoStrandedTasks,
            detail,
        })
        .collect()
}

/// Services for which a node has two tasks more than another one.
pub(crate) fn uneven_services(world: &World) -> Vec<&Service> {
    let state = world.log.state();
    let is_usable = |it: &&Node| {
        world.machine(it.id).membership == Membership::Member
            && it.spec.availability == Availability::Active
    };
    let nodes: Vec<NodeId> = state
        .nodes()
        .map(|it| &**it)
        .filter(is_usable)
        .map(|it| it.id)
        .collect();

    let is_uneven = |service: &&Service| {
        let on = |node: &NodeId| {
            state
                .tasks_on(*node)
                .filter(|it| it.service == service.id && it.is_live())
                .count()
        };
        nodes.iter().map(on).max() > nodes.iter().map(on).min().map(|it| it + 1)
    };
    let services = state
        .services()
        .map(|it| &**it)
        .filter(|it| it.phase == ServicePhase::Active);
    services
        .filter(|it| is_stateless(it))
        .filter(is_uneven)
        .collect()
}

/// Without failures on any node, nothing keeps a service that fits everywhere from spreading.
pub(crate) fn not_rebalanced(world: &World) -> Vec<Violation> {
    let state = world.log.state();
    let has_excuse = |service: &Service| {
        let has_trouble = |it: &Task| {
            it.desired <= DesiredState::Running
                && (it.status.failure.is_some() || it.is_live() && it.ran.is_none())
        };
        service.spec.task.reservations != Resources::NONE
            || service.spec.task.container.image == bootstrap::bad_image()
            || service.rebalancing.failed_move.is_some()
            || service
                .update
                .as_ref()
                .is_some_and(|it| it.state.is_paused() || it.state.is_under_way())
            || state.tasks_of(service.id).any(|it| has_trouble(it))
    };

    let uneven = uneven_services(world)
        .into_iter()
        .filter(|it| !has_excuse(it));
    let unfinished = state
        .active_services()
        .map(|it| &**it)
        .filter(|it| it.rebalancing.task_move.is_some());
    let names = uneven.chain(unfinished).map(|it| it.spec.name.to_string());
    names
        .map(|detail| Violation {
            rule: Rule::Rebalanced,
            detail,
        })
        .collect()
}
