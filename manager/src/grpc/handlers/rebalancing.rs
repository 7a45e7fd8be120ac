//! The calls of `skep rebalance`: they request the moves, and list them with their progress.

use crate::features::{rebalancing, services};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::service::{Mode, Service};
use manager_core::status::{self, ClusterView, MoveView};
use proto::v1;

pub(crate) async fn request(call: &Context, request: v1::ServiceName) -> Reply<v1::Empty> {
    rebalancing::request(call.cluster(), &request.service).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(
    call: &Context,
    request: v1::ListRebalancingRequest,
) -> Reply<v1::ListRebalancingResponse> {
    let found = call.cluster().read(move |view| {
        let selected = services::select(view.state, &request.services)?;

        // The planner moves in this order. Requests in another order could lead to other nodes.
        let mut services: Vec<&Service> = selected.iter().map(|it| &**it).collect();
        services.sort_by_key(|it| it.id);

        if request.services.is_empty() {
            Ok(of_all_services(view, services))
        } else {
            Ok(of_services(view, &services))
        }
    });

    let services = found.await?.map_err(not_found)?;
    Ok(v1::ListRebalancingResponse { services })
}

/// Lists why a service stays only if it has replicas to spread.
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
        if rebalancing.task_move.is_some() {
            return listed;
        }

        match planned.get(&service.id) {
            Some(Ok(moves)) => listed.moves = moves.iter().cloned().map(planned_move).collect(),
            Some(Err(obstacle)) => listed.obstacle = obstacle.to_string(),
            None => {}
        }
        listed
    };
    services.iter().map(of_service).collect()
}

fn planned_move(view: MoveView) -> v1::PlannedMove {
    v1::PlannedMove {
        task: view.task,
        from: view.from,
        to: view.to,
    }
}
