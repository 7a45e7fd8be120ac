//! Volume requests: create, list and remove.

use super::control::{refused, resolve};
use super::{Reply, status};
use crate::manager::Manager;
use common::NodeId;
use common::container::VolumeMount;
use common::volume::{Volume, VolumeHolder, VolumeHolderPhase};
use manager_core::requests::volumes::{self, VolumeRemoval};
use manager_core::state::lookup;
use manager_core::status::ClusterView;
use proto::v1;
use proto::v1::open_stream::Request;
use proto::v1::volume_holder::State as HolderState;

pub(super) async fn list(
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
    Ok(v1::ListVolumesResponse { volumes, now: Some(v1::Stamp::from(&manager.now())) })
}

fn view(cluster: ClusterView<'_>, volume: &Volume) -> v1::VolumeView {
    let services = cluster.state.services_with_volume(&volume.name);
    let holders = volume.holders.iter();
    let mut holders: Vec<v1::VolumeHolder> =
        holders.map(|(node, it)| holder(cluster, volume, (*node, it))).collect();
    holders.sort_by_key(|it| (!it.is_home, it.node_name.clone()));
    v1::VolumeView {
        name: volume.name.clone(),
        driver: volume.driver.clone(),
        options: volume.options.clone(),
        labels: volume.labels.clone(),
        created: Some(v1::Stamp::from(&volume.created)),
        holders,
        services: services.map(|it| it.spec.name.to_string()).collect(),
    }
}

fn holder(
    cluster: ClusterView<'_>,
    volume: &Volume,
    (node, holder): (NodeId, &VolumeHolder),
) -> v1::VolumeHolder {
    let reported = cluster.reported.volumes_of(node);
    let is_lost = reported.is_some_and(|it| !it.contains(&volume.name));
    let holder_state = match holder.phase {
        VolumeHolderPhase::Leaving => HolderState::Leaving,
        VolumeHolderPhase::Kept if is_lost => HolderState::Lost,
        VolumeHolderPhase::Kept => HolderState::Kept,
    };
    v1::VolumeHolder {
        node: node.0,
        node_name: lookup::node_name(cluster.state, node),
        since: Some(v1::Stamp::from(&holder.since)),
        state: holder_state.into(),
        is_home: volume.home == Some(node),
        node_down: !cluster.state.is_up(node),
    }
}

pub(super) async fn create(
    manager: &Manager,
    request: v1::CreateVolumeRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::Empty> {
    let v1::CreateVolumeRequest { name, node, driver, options, labels } = request.clone();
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
    let on_node =
        async { manager.streams.open(node, Request::CreateVolume(request)).await?.next().await };
    let name = lookup::node_name(&manager.state(), node);
    on_node
        .await
        .map_err(|error| tonic::Status::failed_precondition(format!("{name}: {error}")))?;
    manager.commit(changes).await?;
    Ok(v1::Empty {})
}

pub(super) async fn remove(
    manager: &Manager,
    request: v1::RemoveVolumesRequest,
) -> Reply<v1::Empty> {
    let v1::RemoveVolumesRequest { volumes, nodes, forget } = request;
    let changes = volumes::remove(&manager.state(), &VolumeRemoval { volumes, nodes, forget });
    manager.commit(changes.map_err(refused)?).await?;
    Ok(v1::Empty {})
}
