//! The calls of `skep rebalance`: they request the moves, and list them with their progress.

use crate::features::{rebalancing, services};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::service::Service;
use manager_core::status;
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
            Ok(status::rebalancing_of_all(view, services))
        } else {
            Ok(status::rebalancing(view, &services))
        }
    });

    let listed = found.await?.map_err(not_found)?;
    let services = listed.iter().map(Into::into).collect();
    Ok(v1::ListRebalancingResponse { services })
}
