//! What `skep rebalance` would move, and services that stay uneven without it.

use super::ClusterView;
use crate::planner::rebalance::{self, Obstacle};
use crate::planner::scheduler::spread::Move;
use crate::state::{State, lookup};
use common::service::rebalancing::TaskMove;
use common::service::{Mode, Service};
use common::status::RemedyAction;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::status::rebalancing::{MoveView, Rebalancing};
use common::task::Task;
use common::{ServiceId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

/// Like [`rebalancing`], if the user has named no service. It lists why a service stays only if
/// that has replicas to spread.
pub fn rebalancing_of_all(view: ClusterView<'_>, services: Vec<&Service>) -> Vec<Rebalancing> {
    let has_replicas = |it: &Service| matches!(it.spec.mode, Mode::Replicated { replicas: 2.. });
    let (turned_off, others): (Vec<&Service>, Vec<&Service>) =
        services.into_iter().partition(|it| it.spec.no_rebalance);

    let mut listed = Vec::new();
    for (service, rebalancing) in others.iter().zip(rebalancing(view, &others)) {
        if has_replicas(service) || rebalancing.obstacle.is_none() {
            listed.push(rebalancing);
        }
    }

    for service in turned_off.into_iter().filter(|it| has_replicas(it)) {
        let name = service.spec.name.clone();
        let obstacle = format!("it has turned that off (`skep rebalance {name}` does it anyway)");
        listed.push(Rebalancing {
            service: name,
            moves: Vec::new(),
            obstacle: Some(obstacle),
            is_requested: false,
            current: None,
            failure: None,
        });
    }
    listed
}

/// Returns the planned moves of each service, and their progress.
pub fn rebalancing(view: ClusterView<'_>, services: &[&Service]) -> Vec<Rebalancing> {
    let planned = planned_moves(view, services);

    let of_service = |service: &&Service| {
        let rebalancing = &service.rebalancing;
        let failure = rebalancing.failed_move.as_ref().map(|it| it.reason.clone());
        let mut listed = Rebalancing {
            service: service.spec.name.clone(),
            moves: Vec::new(),
            obstacle: None,
            is_requested: rebalancing.is_requested,
            current: current_move(view.state, service),
            failure,
        };
        if rebalancing.task_move.is_some() {
            return listed;
        }

        match planned.get(&service.id) {
            Some(Ok(moves)) => listed.moves.clone_from(moves),
            Some(Err(obstacle)) => listed.obstacle = Some(obstacle.to_string()),
            None => {}
        }
        listed
    };
    services.iter().map(of_service).collect()
}

/// Returns the moves that a request to rebalance these services would cause.
pub fn planned_moves(
    view: ClusterView<'_>,
    services: &[&Service],
) -> BTreeMap<ServiceId, Result<Vec<MoveView>, Obstacle>> {
    let state = view.state;
    let with_names = |(task, next): (TaskId, Move)| {
        Some(MoveView {
            task: lookup::slot_name(state, state.task(task)?),
            from: lookup::node_name(state, next.from),
            to: lookup::node_name(state, next.to),
        })
    };

    // The planner also takes the services in the order of their IDs.
    let mut services = services.to_vec();
    services.sort_by_key(|it| it.id);

    view.with_draft(|draft| {
        let mut loads = draft.loads();
        let mut planned = BTreeMap::new();
        for service in services {
            let moves = rebalance::planned_moves(draft, service, &mut loads);
            let moves = moves.map(|it| it.into_iter().filter_map(with_names).collect());
            planned.insert(service.id, moves);
        }
        planned
    })
}

fn current_move(state: &State, service: &Service) -> Option<MoveView> {
    let TaskMove { old, new } = service.rebalancing.task_move?;
    let node_of = |id: TaskId| Some(lookup::node_name(state, state.task(id)?.placement.node()?));

    Some(MoveView {
        task: lookup::slot_name(state, state.task(old)?),
        from: node_of(old)?,
        to: node_of(new)?,
    })
}

/// Returns a problem if a service stays uneven because a move has failed or rebalancing is off. A
/// user who has turned it off is only warned if one node has all replicas.
pub(super) fn problem(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    let name = &service.spec.name;
    let is_on_one_node = || {
        let live = view
            .state
            .tasks_of(service.id)
            .filter(|it| Task::is_live(it));
        let nodes = Vec::from_iter(live.filter_map(|it| it.placement.node()));
        nodes.len() > 1 && BTreeSet::from_iter(nodes).len() == 1
    };

    let (summary, reason) = match &service.rebalancing.failed_move {
        Some(failed) => (
            format!("service {name} is spread unevenly"),
            Some(format!("cannot move {}", failed.reason)),
        ),
        None if service.spec.no_rebalance && is_on_one_node() => (
            format!("service {name} runs all tasks on one node"),
            Some("automatic rebalancing is off".to_owned()),
        ),
        None => return None,
    };

    let has_moves = planned_moves(view, &[service])
        .values()
        .flatten()
        .any(|it| !it.is_empty());
    if !has_moves {
        return None;
    }

    let action = RemedyAction::Rebalance {
        service: name.to_string(),
    };
    let subject = Subject::Service(name.clone());
    let remedy = action.remedy("spread its tasks");
    Some(Problem::with_remedy(ProblemKind::Unbalanced, subject, summary, remedy).because(reason))
}
