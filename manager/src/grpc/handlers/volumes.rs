//! Volume requests: create, list, update and remove.

use crate::features::risks;
use crate::grpc::Reply;
use crate::grpc::handlers::control::{refused, resolve};
use crate::grpc::handlers::status;
use crate::manager::Manager;
use common::NodeId;
use common::container::VolumeMount;
use common::volume::{PathState, Volume, VolumeHolderPhase};
use manager_core::requests::volumes::{self, VolumeRemoval};
use manager_core::state::lookup;
use manager_core::status::ClusterView;
use proto::v1;
use proto::v1::open_stream::Request;
use proto::v1::volume_holder::State as HolderState;

pub(crate) async fn list(
    manager: &Manager,
    request: v1::ListVolumesRequest,
) -> Reply<v1::ListVolumesResponse> {
    let found = status::read(manager, move |cluster| {
        let mut volumes = Vec::new();
        if request.volumes.is_empty() {
            volumes.extend(cluster.state.volumes().map(|it| view(cluster, it)));
        }
        for given in &request.volumes {
            let found = volumes::find(cluster.state, given).map_err(refused)?;
            volumes.push(view(cluster, found));
        }
        Ok(volumes)
    });
    let volumes = found.await?;
    Ok(v1::ListVolumesResponse {
        volumes,
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

fn view(cluster: ClusterView<'_>, volume: &Volume) -> v1::VolumeView {
    let services = cluster.state.services_with_volume(&volume.name);
    let mut holders: Vec<v1::VolumeHolder> = volume
        .holders
        .keys()
        .map(|node| holder(cluster, volume, *node))
        .collect();
    holders.sort_by_key(|it| (!it.is_home, it.node_name.clone()));

    v1::VolumeView {
        name: volume.name.to_string(),
        driver: volume.options.driver.clone(),
        options: volume.options.driver_options.clone(),
        labels: volume.options.labels.clone(),
        created: Some(v1::Stamp::from(&volume.created)),
        holders,
        services: services.map(|it| it.spec.name.to_string()).collect(),
        home_reason: volume
            .home
            .map(|it| it.reason.to_string())
            .unwrap_or_default(),
    }
}

fn holder(cluster: ClusterView<'_>, volume: &Volume, node: NodeId) -> v1::VolumeHolder {
    let holder = &volume.holders[&node];
    let is_missing = cluster.reported.volume_state(node, &volume.name) == Some(PathState::Missing);
    let holder_state = match holder.phase {
        VolumeHolderPhase::Leaving => HolderState::Leaving,
        VolumeHolderPhase::Kept if is_missing => HolderState::Lost,
        VolumeHolderPhase::Kept | VolumeHolderPhase::Expected => HolderState::Kept,
    };

    v1::VolumeHolder {
        node: node.0,
        node_name: cluster.state.holder_name(&volume.name, node),
        since: Some(v1::Stamp::from(&holder.since)),
        state: holder_state.into(),
        is_home: volume.home_node() == Some(node),
        is_stray: cluster.state.is_stray(volume, node),
        node_down: !cluster.state.is_up(node),
        node_removed: holder.removed_node.is_some(),
    }
}

pub(crate) async fn update(
    manager: &Manager,
    request: v1::UpdateVolumeRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::Empty> {
    let state = manager.state();
    let changes = volumes::set_home(&state, &request.volume, &resolve(&request.home, contacted));
    let changes = changes.map_err(refused)?;
    risks::check(&state, &changes, request.is_confirmed)?;

    manager.commit(changes).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn create(
    manager: &Manager,
    request: v1::CreateVolumeRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::Empty> {
    let v1::CreateVolumeRequest {
        name,
        node,
        driver,
        options,
        labels,
    } = request.clone();
    let mount = VolumeMount {
        name: Some(name),
        driver: Some(driver),
        options,
        labels,
        ..Default::default()
    };
    let created = volumes::create(&manager.state(), &resolve(&node, contacted), mount);
    let (node, changes) = created.map_err(refused)?;
    manager.check_versions(&changes)?;
    let on_node = async {
        manager
            .streams
            .open(node, Request::CreateVolume(request))
            .await?
            .next()
            .await
    };
    let name = lookup::node_name(&manager.state(), node);
    on_node
        .await
        .map_err(|error| tonic::Status::failed_precondition(format!("{name}: {error}")))?;
    manager.commit(changes).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(
    manager: &Manager,
    request: v1::RemoveVolumesRequest,
) -> Reply<v1::Empty> {
    let v1::RemoveVolumesRequest {
        volumes,
        nodes,
        forget,
    } = request;
    let changes = volumes::remove(
        &manager.state(),
        &VolumeRemoval {
            volumes,
            nodes,
            forget,
        },
    );
    manager.commit(changes.map_err(refused)?).await?;
    Ok(v1::Empty {})
}
