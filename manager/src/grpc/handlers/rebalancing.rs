//! The calls of `skep rebalance`: they request the moves, and list them with their progress.

use crate::grpc::Reply;
use crate::grpc::handlers::control::refused;
use crate::grpc::handlers::status::{read, select_services};
use crate::manager::Manager;
use common::service::{Mode, Service};
use manager_core::requests;
use manager_core::status::{self, ClusterView, MoveView};
use proto::v1;

pub(crate) async fn request(manager: &Manager, request: v1::ServiceName) -> Reply<v1::Empty> {
    let change =
        requests::rebalancing::request(&manager.state(), &request.service).map_err(refused)?;
    manager.commit(vec![change]).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(
    manager: &Manager,
    request: v1::ListRebalancingRequest,
) -> Reply<v1::ListRebalancingResponse> {
    let found = read(manager, move |view| {
        let selected = select_services(view.state, &request.services)?;

        // In the order of the moves. Requests in another order could lead to other nodes.
        let mut services: Vec<&Service> = selected.iter().map(|it| &**it).collect();
        services.sort_by_key(|it| it.id);

        match request.services.is_empty() {
            true => Ok(of_all_services(view, services)),
            false => Ok(of_services(view, &services)),
        }
    });
    Ok(v1::ListRebalancingResponse {
        services: found.await?,
    })
}

/// Says why a service stays only if it has replicas to spread.
fn of_all_services(view: ClusterView<'_>, services: Vec<&Service>) -> Vec<v1::Rebalancing> {
    let has_replicas = |it: &Service| matches!(it.spec.mode, Mode::Replicated { replicas: 2.. });
    let (turned_off, others): (Vec<&Service>, Vec<&Service>) =
        services.into_iter().partition(|it| it.spec.no_rebalance);

    let mut listed = Vec::new();
    for (service, rebalancing) in others.iter().zip(of_services(view, &others)) {
        if has_replicas(service) || rebalancing.obstacle.is_empty() {
            listed.push(rebalancing);
        }
    }
    for service in turned_off.into_iter().filter(|it| has_replicas(it)) {
        let name = service.spec.name.to_string();
        let obstacle = format!("it has turned that off (`skep rebalance {name}` does it anyway)");
        listed.push(v1::Rebalancing {
            service: name,
            obstacle,
            ..v1::Rebalancing::default()
        });
    }
    listed
}

fn of_services(view: ClusterView<'_>, services: &[&Service]) -> Vec<v1::Rebalancing> {
    let planned = status::planned_moves(view, services);

    let of_service = |service: &&Service| {
        let rebalancing = &service.rebalancing;
        let failure = rebalancing.failed_move.as_ref().map(|it| it.reason.clone());
        let mut listed = v1::Rebalancing {
            service: service.spec.name.to_string(),
            is_requested: rebalancing.is_requested,
            current: status::current_move(view.state, service).map(planned_move),
            failure: failure.unwrap_or_default(),
            ..v1::Rebalancing::default()
        };

        match planned
            .get(&service.id)
            .filter(|_| rebalancing.task_move.is_none())
        {
            Some(Ok(moves)) => listed.moves = moves.iter().cloned().map(planned_move).collect(),
            Some(Err(obstacle)) => listed.obstacle = obstacle.to_string(),
            None => {}
        }
        listed
    };
    services.iter().map(of_service).collect()
}

fn planned_move(MoveView { task, from, to }: MoveView) -> v1::PlannedMove {
    v1::PlannedMove { task, from, to }
}
