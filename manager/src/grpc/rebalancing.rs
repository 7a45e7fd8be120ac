//! Lists the moves of `skep rebalance`, and their progress.

use super::Reply;
use super::status::{read, select_services};
use crate::manager::Manager;
use common::service::{Mode, Service};
use manager_core::status::{self, ClusterView, MoveView};
use proto::v1;

pub(super) async fn list(
    manager: &Manager,
    request: v1::ListRebalancingRequest,
) -> Reply<v1::ListRebalancingResponse> {
    let found = read(manager, move |view| {
        let mut services = select_services(view.state, &request.services)?;
        if !request.services.is_empty() {
            return Ok(services.iter().map(|it| of_service(view, it)).collect());
        }

        services.retain(|it| matches!(it.spec.mode, Mode::Replicated { replicas: 2.. }));
        Ok(services.iter().map(|it| of_unnamed_service(view, it)).collect())
    });
    Ok(v1::ListRebalancingResponse { services: found.await? })
}

fn of_unnamed_service(view: ClusterView<'_>, service: &Service) -> v1::Rebalancing {
    if !service.spec.no_rebalance {
        return of_service(view, service);
    }

    let name = service.spec.name.to_string();
    let obstacle = format!("it has turned that off (`skep rebalance {name}` does it anyway)");
    v1::Rebalancing { service: name, obstacle, ..v1::Rebalancing::default() }
}

fn of_service(view: ClusterView<'_>, service: &Service) -> v1::Rebalancing {
    let automation = &service.automation;
    let mut listed = v1::Rebalancing {
        service: service.spec.name.to_string(),
        is_requested: automation.is_rebalance_requested,
        current: status::current_move(view.state, service).map(planned_move),
        failure: automation.failed_move.as_ref().map(|it| it.reason.clone()).unwrap_or_default(),
        ..v1::Rebalancing::default()
    };

    if automation.task_move.is_none() {
        match status::planned_moves(view, service) {
            Ok(moves) => listed.moves = moves.into_iter().map(planned_move).collect(),
            Err(obstacle) => listed.obstacle = obstacle.to_string(),
        }
    }
    listed
}

fn planned_move(MoveView { task, from, to }: MoveView) -> v1::PlannedMove {
    v1::PlannedMove { task, from, to }
}
