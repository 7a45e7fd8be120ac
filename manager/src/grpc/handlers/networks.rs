//! The call that lists networks.

use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::network::Network;
use manager_core::state::{State, lookup};
use proto::v1::{self, network_view::AttachedContainer};

pub(crate) async fn list(
    call: &Context,
    request: v1::ListNetworksRequest,
) -> Reply<v1::ListNetworksResponse> {
    let state = call.cluster().state();

    let mut selected = Vec::new();
    if request.networks.is_empty() {
        selected.extend(state.networks());
        selected.sort_by_key(|&it| (&it.spec.name, it.version));
    }
    for given in &request.networks {
        selected.push(lookup::network(&state, given).map_err(not_found)?);
    }

    let networks = selected.into_iter().map(|it| view(&state, it)).collect();
    Ok(v1::ListNetworksResponse { networks })
}

fn view(state: &State, network: &Network) -> v1::NetworkView {
    let allocation = state.allocation(network.id);
    let services = state.services_on_network(network.id);
    let tasks = state.tasks_on_network(network.id);
    let tasks = tasks.map(|(task, address)| AttachedContainer {
        id: task.id.to_string(),
        name: lookup::slot_name(state, task),
        address: address.to_string(),
    });
    let external = state
        .external_containers_on(network.id)
        .filter_map(|(node, it)| {
            Some(AttachedContainer {
                id: format!("{}@{}", it.name, node.name),
                name: it.name.clone(),
                address: it.address_on(network.id)?.to_string(),
            })
        });

    v1::NetworkView {
        network: Some(v1::Network::from(network)),
        services: services.map(|it| it.spec.name.to_string()).collect(),
        subnet: allocation.map(|it| it.subnet.to_string()),
        gateway: allocation.map(|it| it.gateway.to_string()),
        containers: tasks.chain(external).collect(),
    }
}
