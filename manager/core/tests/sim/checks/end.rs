//! Checks after the faults and the time for recovery: the desired state is reached.

use super::{Rule, Violation, alerts, autoscaling, data, failover, order, schedules, work};
use crate::machine::{Machine, Membership};
use crate::world::World;
use common::node::resources::Resources;
use common::node::{Availability, Node};
use common::service::update::UpdateState;
use common::service::{Mode, Service, ServicePhase};
use common::status::Progress;
use common::task::{DesiredState, Slot, Task, TaskState};
use common::{NodeId, TaskId};
use manager_core::planner::task_counts;
use manager_core::state::State;
use manager_core::status::{self, Goal};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) fn violations(world: &World) -> Vec<Violation> {
    let mut violations: Vec<Violation> = work::duplicate_containers(world).into_iter().collect();
    violations.extend(failover::stranded_tasks(world));
    violations.extend(failover::not_rebalanced(world));
    violations.extend(alerts::at_end(world.log.state()));
    violations.extend(alerts::deliveries(
        world.log.state(),
        &world.alerts.received,
    ));
    violations.extend(schedules::at_end(world));
    violations.extend(autoscaling::at_end(world));
    let mut report = |rule, detail| violations.push(Violation { rule, detail });
    if world.leader.is_none() {
        report(Rule::HasLeader, "no leader".to_owned());
    }
    let state = world.log.state();
    for service in state.services() {
        let wrong_tasks = match (service.phase, service.spec.mode) {
            (ServicePhase::Removing, _) => wrong_replicas(world, service, 0),
            (ServicePhase::Active, _) if service.spec.schedule.is_some() => None,
            (ServicePhase::Active, Mode::Replicated { replicas }) => {
                wrong_replicas(world, service, replicas)
            }
            // Some tasks may have started before the dependency was lost.
            (ServicePhase::Active, Mode::Global) if order::unmet(state, service).is_some() => None,
            (ServicePhase::Active, Mode::Global) => wrong_nodes(world, service),
            (ServicePhase::Active, Mode::ReplicatedJob { completions, .. }) => {
                unfinished_job(world, service, completions)
            }
            (ServicePhase::Active, Mode::GlobalJob) => None,
        };
        if let Some(detail) = wrong_tasks {
            report(Rule::Replicas, format!("{}: {detail}", service.spec.name));
        }
        if let Some(detail) = out_of_date(world, service) {
            report(Rule::UpToDate, format!("{}: {detail}", service.spec.name));
        }
        if let Some(reason) = false_progress(world, service) {
            report(
                Rule::StatusIsTrue,
                format!("{}: {reason}", service.spec.name),
            );
        }
    }
    let responds = |it: &NodeId| world.machine(*it).membership != Membership::Lost;
    for volume in state.volumes() {
        if volume
            .holders
            .keys()
            .filter(|it| responds(it))
            .any(|it| volume.is_leaving(*it))
        {
            report(
                Rule::RemovalsFinished,
                format!("{} is still there", volume.name),
            );
        }
    }
    for task in state.tasks() {
        if !runs_if_running(world, task) {
            let detail = format!("{} is in state running, but does not run", task.id);
            report(Rule::RunningTasksRun, detail);
        }
        if task.desired == DesiredState::Remove && !is_on_lost(world, task) {
            report(
                Rule::RemovalsFinished,
                format!("{} is still there", task.id),
            );
        }
    }
    for machine in world.machines.values().filter(|it| it.has_power()) {
        for detail in leftovers(state, machine) {
            report(Rule::NoLeftovers, detail);
        }
        if machine.membership == Membership::Member {
            for pending in machine.agent.unacknowledged() {
                report(
                    Rule::AllAcknowledged,
                    format!("{}: {pending:?}", machine.node),
                );
            }
        }
    }
    violations
}

fn live<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    state
        .tasks_of(service.id)
        .map(|it| &**it)
        .filter(|it| it.is_live())
}

/// A command that waits for a service must end once all replicas run, and nothing else is to do.
fn false_progress(world: &World, service: &Service) -> Option<String> {
    let view = world.view()?;
    let Mode::Replicated { replicas } = service.spec.mode else {
        return None;
    };

    let unended = view
        .state
        .tasks_of(service.id)
        .filter(|it| !it.status.state.is_terminal());
    let unended = Vec::from_iter(unended);
    let all_run = unended.iter().all(|it| {
        it.desired == DesiredState::Running
            && it.status.state == TaskState::Running
            && !is_on_lost(world, it)
            && view.now.at.since(it.status.since.at) > Duration::from_secs(5)
    });
    let is_updating = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_under_way());
    if !all_run || unended.len() != replicas as usize || is_updating {
        return None;
    }

    match status::service(view, service, Goal::Replicas).progress {
        Progress::Progressing { reason } => Some(reason),
        Progress::Converged | Progress::Failed { .. } => None,
    }
}

/// Every update must end, and after a completed update all tasks must match the spec.
fn out_of_date(world: &World, service: &Service) -> Option<String> {
    let update = service
        .update
        .as_ref()
        .filter(|_| service.phase == ServicePhase::Active)?;
    if update.state.is_paused() || service.spec.mode.is_job() {
        return None;
    }
    let waits = live(world.log.state(), service).any(|it| it.placement.node().is_none());
    if update.state == UpdateState::RollingBack && waits {
        return None;
    }
    if update.state.is_under_way() {
        // Only a user may give up the data on a node that is lost.
        let waits_for_data = crate::bootstrap::has_data(&service.spec.task)
            && live(world.log.state(), service).any(|it| is_on_lost(world, it));
        return (!waits_for_data).then(|| "its update does not end".to_owned());
    }
    let is_old = |it: &&Task| {
        !service
            .spec
            .task
            .is_satisfied_by(service.task_spec(it.template))
            && !is_on_lost(world, it)
    };
    let old = live(world.log.state(), service).find(is_old)?;
    Some(format!(
        "{} has the spec of version {}",
        old.id, old.template
    ))
}

/// A job may be unfinished only if no node has free resources for it.
fn unfinished_job(world: &World, service: &Service, completions: u32) -> Option<String> {
    let state = world.log.state();
    let done = task_counts::completed_slots(state, service);
    let live: Vec<&Task> = live(state, service).collect();
    // A task may wait for its volume on a machine that is lost.
    let waits = live
        .iter()
        .any(|it| it.placement.node().is_none() || is_on_lost(world, it));
    let fits = |node: &&Node| {
        let free = node
            .description
            .resources
            .saturating_sub(state.load(node.id).reserved);
        may_run(world, service, Slot::Replica(1), node)
            && free.shortage_for(service.spec.task.reservations).is_none()
    };
    let candidate = state.nodes().map(|it| &**it).find(fits);
    let is_right = if done == completions as usize {
        live.is_empty()
    } else {
        waits && candidate.is_none()
    };
    (!is_right).then(|| format!("{done} of {completions} are done, {} live", live.len()))
}

/// A task may wait only if no node has free resources for it.
fn wrong_replicas(world: &World, service: &Service, replicas: u32) -> Option<String> {
    let state = world.log.state();
    let replicas = replicas as usize;
    // A prepared replacement may wait for resources while the old task runs. It does not count.
    let live: Vec<&Task> = live(state, service)
        .filter(|it| it.desired == DesiredState::Running)
        .collect();
    let running = live
        .iter()
        .filter(|it| it.status.state == TaskState::Running)
        .count();
    let is_away = |it: &&&Task| it.placement.node().is_none() || is_on_lost(world, it);
    let waits = |it: &&&Task| it.status.state < TaskState::Running && is_away(it);
    let waiting = live.iter().filter(waits).count();
    if live.len() != replicas || running + waiting != replicas {
        return Some(format!(
            "{running} of {replicas} run, {waiting} wait, {} live",
            live.len()
        ));
    }
    let reservations = service.spec.task.reservations;
    let fits = |node: &&Node| {
        let free = node
            .description
            .resources
            .saturating_sub(state.load(node.id).reserved);
        let mut slots = live.iter().filter(waits).map(|it| it.slot);
        slots.any(|it| may_run(world, service, it, node))
            && free.shortage_for(reservations).is_none()
    };
    match state.nodes().map(|it| &**it).find(fits) {
        Some(node) if waiting > 0 => Some(format!("{waiting} wait, but {} fits", node.id)),
        Some(_) | None => None,
    }
}

fn may_run(world: &World, service: &Service, slot: Slot, node: &Node) -> bool {
    if order::unmet(world.log.state(), service).is_some() {
        return false;
    }
    let primary = data::primary_of_slot(world.log.state(), service, slot);
    // A task that is bound to one node can run only if that node can get the image.
    let image = service.spec.task.container.image.full();
    let machine = world.machine(node.id);
    let is_fit = match primary {
        None => true,
        Some(primary) => {
            let has_image = machine.engine.images().contains(image);
            primary == node.id && (has_image || world.registry.images.contains(image))
        }
    };
    is_fit && world.machine(node.id).has_power() && node.spec.availability == Availability::Active
}

/// Tasks on a lost machine do not count: the machine could return.
fn wrong_nodes(world: &World, service: &Service) -> Option<String> {
    debug_assert_eq!(
        service.spec.task.reservations,
        Resources::NONE,
        "it fits everywhere"
    );
    let state = world.log.state();
    let expected: BTreeSet<NodeId> = state
        .nodes()
        .filter(|it| may_run(world, service, Slot::Node(it.id), it))
        .map(|it| it.id)
        .collect();
    let is_running = |it: &&Task| it.status.state == TaskState::Running && !is_on_lost(world, it);
    let running = live(state, service).filter(is_running).map(|it| it.slot);
    let running: Vec<Slot> = running.collect();
    let right: Vec<Slot> = expected.iter().map(|it| Slot::Node(*it)).collect();
    let mut sorted = running.clone();
    sorted.sort();
    (sorted != right).then(|| format!("it runs on {running:?}, not on {expected:?}"))
}

fn is_on_lost(world: &World, task: &Task) -> bool {
    let pinned = match task.slot {
        Slot::Node(node) => Some(node),
        Slot::Replica(_) => None,
    };
    let node = task.placement.node().or(pinned);
    node.is_some_and(|it| world.machine(it).membership == Membership::Lost)
}

fn runs_if_running(world: &World, task: &Task) -> bool {
    let counts = task.is_live() && task.status.state == TaskState::Running;
    let Some(node) = task
        .placement
        .node()
        .filter(|_| counts && !is_on_lost(world, task))
    else {
        return true;
    };
    world.machine(node).engine.running().any(|it| it == task.id)
}

/// Containers without a task, and running containers of tasks that have ended or should end.
fn leftovers(state: &State, machine: &Machine) -> Vec<String> {
    let on_node: BTreeMap<TaskId, &Task> = state
        .tasks_on(machine.node)
        .map(|it| (it.id, &**it))
        .collect();
    let mut found = Vec::new();
    for (id, container) in machine.engine.containers() {
        let task = on_node
            .get(&id)
            .filter(|_| machine.membership == Membership::Member);
        let runs = container.phase.is_running();
        match task {
            None => found.push(format!("{id} has a container on {}", machine.node)),
            Some(task) if runs && !task.is_live() => {
                found.push(format!("{id} is {} and runs", task.status.state));
            }
            Some(_) => {}
        }
    }
    found
}
