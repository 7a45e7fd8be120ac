//! Network requests: create, list, remove and prune.

use crate::grpc::Reply;
use crate::grpc::handlers::control::{new_ids, not_found, read_spec, refused};
use crate::manager::Manager;
use common::network::Network;
use manager_core::requests::networks;
use manager_core::state::{State, lookup};
use proto::v1;
use proto::v1::network_view::AttachedTask;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for the tasks of removed services. By default, a task has ten seconds to stop.
const LAST_TASKS_LIMIT: Duration = Duration::from_secs(15);

pub(crate) async fn create(
    manager: &Manager,
    request: v1::CreateNetworkRequest,
) -> Reply<v1::CreateNetworkResponse> {
    let spec = read_spec(request.spec)?;
    let (id, changes) =
        networks::create(&manager.state(), spec, &mut new_ids()).map_err(refused)?;
    manager.commit(changes).await?;
    Ok(v1::CreateNetworkResponse { id: id.0 })
}

pub(crate) async fn list(
    manager: &Manager,
    request: v1::ListNetworksRequest,
) -> Reply<v1::ListNetworksResponse> {
    let state = manager.state();
    let mut networks: Vec<&Arc<Network>> = Vec::new();
    if request.networks.is_empty() {
        networks.extend(state.networks());
        networks.sort_by(|a, b| (&a.spec.name, a.version).cmp(&(&b.spec.name, b.version)));
    }
    for given in &request.networks {
        networks.push(lookup::network(&state, given).map_err(not_found)?);
    }
    let networks = networks.into_iter().map(|it| view(&state, it)).collect();
    Ok(v1::ListNetworksResponse { networks })
}

fn view(state: &State, network: &Network) -> v1::NetworkView {
    let allocation = state.allocation(network.id);
    let services = state.services_on_network(network.id);
    let attached_tasks = state
        .tasks_on_network(network.id)
        .map(|(task, address)| AttachedTask {
            task: task.id.0,
            name: lookup::slot_name(state, task),
            address: address.to_string(),
        });
    v1::NetworkView {
        network: Some(v1::Network::from(network)),
        services: services.map(|it| it.spec.name.to_string()).collect(),
        subnet: allocation.map(|it| it.subnet.to_string()),
        gateway: allocation.map(|it| it.gateway.to_string()),
        attached_tasks: attached_tasks.collect(),
    }
}

/// First waits for the tasks of removed services, so that a user can remove both at once.
pub(crate) async fn remove(
    manager: &Manager,
    request: v1::RemoveNetworksRequest,
) -> Reply<v1::Empty> {
    let networks = &request.networks;
    let mut states = manager.feed().states();
    let tasks_stopped =
        states.wait_for(|state| !networks::are_used_only_by_removed_services(state, networks));
    // After a timeout, the removal below fails and returns the reason.
    drop(tokio::time::timeout(LAST_TASKS_LIMIT, tasks_stopped).await);
    let changes = networks::remove(&manager.state(), networks);
    manager.commit(changes.map_err(refused)?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn prune(
    manager: &Manager,
    request: v1::PruneNetworksRequest,
) -> Reply<v1::PruneNetworksResponse> {
    let keep: Vec<_> = request.keep.into_iter().map(common::NetworkId).collect();
    let (names, changes) = networks::prune(&manager.state(), &keep);
    manager.commit(changes).await?;
    Ok(v1::PruneNetworksResponse {
        networks: names.iter().map(ToString::to_string).collect(),
    })
}
