//! The calls of `skep volume`.

use super::backups::snapshot_view;
use super::convert::confirmation;
use crate::features::{replications, volumes};
use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, refused};
use common::volume::replication::ReplicationStep;
use common::volume::{PathState, Volume, VolumeHolderPhase};
use common::{NodeId, WallTime};
use manager_core::requests::volumes::VolumeRemoval;
use manager_core::requests::{self, RequestError};
use manager_core::state::lookup;
use manager_core::status::{self, ClusterView, CopyView, KeptCopyView, Protection};
use proto::v1::{self, volume_copy::State as CopyState, volume_holder::State as HolderState};

pub(crate) async fn create(call: &Context, request: v1::CreateVolumeRequest) -> Reply<v1::Empty> {
    let node = call.resolve_node(&request.node);
    volumes::create(call.cluster(), &node, request).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn update(call: &Context, request: v1::UpdateVolumeRequest) -> Reply<v1::Empty> {
    let home = call.resolve_node(&request.home);
    let confirmation = confirmation(request.is_confirmed);

    volumes::set_home(call.cluster(), &request.volume, &home, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn start_move(call: &Context, request: v1::MoveVolumeRequest) -> Reply<v1::Empty> {
    let node = call.resolve_node(&request.node);
    let confirmation = confirmation(request.is_confirmed);

    replications::start_move(call.cluster(), request.volume, node, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn fail_over(
    call: &Context,
    request: v1::FailOverVolumeRequest,
) -> Reply<v1::Empty> {
    let node = (!request.node.is_empty()).then(|| call.resolve_node(&request.node));
    let confirmation = confirmation(request.is_confirmed);

    replications::fail_over(call.cluster(), request.volume, node, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn use_kept_copy(
    call: &Context,
    request: v1::KeptCopyRequest,
) -> Reply<v1::Empty> {
    let confirmation = confirmation(request.is_confirmed);
    replications::use_kept_copy(call.cluster(), request.id, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove_kept_copy(
    call: &Context,
    request: v1::KeptCopyRequest,
) -> Reply<v1::Empty> {
    let confirmation = confirmation(request.is_confirmed);
    replications::remove_kept_copy(call.cluster(), request.id, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn empty_node(call: &Context, request: v1::EmptyNodeRequest) -> Reply<v1::Empty> {
    let node = call.resolve_node(&request.node);
    replications::empty_node(call.cluster(), node, confirmation(request.is_confirmed)).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn cancel_move(
    call: &Context,
    request: v1::CancelVolumeMoveRequest,
) -> Reply<v1::Empty> {
    replications::cancel(call.cluster(), &request.volume).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn set_standby_policy(
    call: &Context,
    request: v1::SetStandbyPolicyRequest,
) -> Reply<v1::Empty> {
    let update = request.update.map(TryInto::try_into).transpose()?;
    replications::set_policy(call.cluster(), request.volume.as_deref(), update).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(call: &Context, request: v1::RemoveVolumesRequest) -> Reply<v1::Empty> {
    let removal = VolumeRemoval {
        volumes: request.volumes,
        nodes: request.nodes,
        forget: request.forget,
    };
    volumes::remove(call.cluster(), &removal, confirmation(request.is_confirmed)).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(
    call: &Context,
    request: v1::ListVolumesRequest,
) -> Reply<v1::ListVolumesResponse> {
    let cluster = call.cluster();
    let found = cluster.read(move |view| select(view, &request.volumes));
    let mut response = v1::ListVolumesResponse {
        volumes: found.await?.map_err(refused)?,
        now: Some(v1::Stamp::from(&cluster.now())),
    };

    if call.is_read_only() {
        redaction::volumes(&mut response);
    }
    Ok(response)
}

/// Returns the given volumes, or all if none is given.
fn select(cluster: ClusterView<'_>, given: &[String]) -> Result<Vec<v1::VolumeView>, RequestError> {
    let protections = status::protections(cluster);
    let kept_copies = status::kept_copies(cluster);
    let view = |volume: &Volume| {
        let protection = protections.get(&volume.name).cloned().unwrap_or_default();
        view(cluster, volume, protection, &kept_copies)
    };

    if given.is_empty() {
        return Ok(cluster.state.volumes().map(|it| view(it)).collect());
    }

    let mut views = Vec::new();
    for name in given {
        let volume = requests::volumes::find(cluster.state, name)?;
        views.push(view(volume));
    }
    Ok(views)
}

fn view(
    cluster: ClusterView<'_>,
    volume: &Volume,
    protection: Protection,
    kept_copies: &[KeptCopyView],
) -> v1::VolumeView {
    let services = cluster.state.services_with_volume(&volume.name);
    let home_reason = volume.home.map(|it| it.reason.to_string());

    let nodes = volume.holders.keys();
    let mut holders: Vec<_> = nodes.map(|it| holder(cluster, volume, *it)).collect();
    holders.sort_by_key(|it| (!it.is_home, it.node_name.clone()));

    let kept_copies = kept_copies
        .iter()
        .filter(|it| it.volumes.contains(&volume.name));
    let last_backup = cluster.state.backups().snapshots_of(&volume.name).next();
    let age_millis = |time: WallTime| cluster.now.wall.0.saturating_sub(time.0);

    v1::VolumeView {
        name: volume.name.to_string(),
        driver: volume.options.driver.clone(),
        options: volume.options.driver_options.clone(),
        labels: volume.options.labels.clone(),
        created: Some(v1::Stamp::from(&volume.created)),
        holders,
        kept_copies: kept_copies.map(|it| kept_copy(cluster, it)).collect(),
        services: services.map(|it| it.spec.name.to_string()).collect(),
        home_reason: home_reason.unwrap_or_default(),
        standby_policy: protection.policy,
        size_bytes: protection.size_bytes,
        group: protection.group.iter().map(ToString::to_string).collect(),
        copies: protection
            .copies
            .into_iter()
            .map(|it| copy(cluster, it))
            .collect(),
        move_failure: volume.move_failure.clone().unwrap_or_default(),
        last_backup: last_backup.map(|it| snapshot_view(cluster.state, it)),
        last_backup_age_millis: last_backup.map(|it| age_millis(it.time)),
    }
}

fn copy(cluster: ClusterView<'_>, copy: CopyView) -> v1::VolumeCopy {
    let state = match copy.step {
        ReplicationStep::Standby => CopyState::Standby,
        ReplicationStep::Kept | ReplicationStep::Removing => CopyState::Unspecified,
        ReplicationStep::Copying | ReplicationStep::Stopping | ReplicationStep::Finishing => {
            CopyState::Moving
        }
        ReplicationStep::Fencing(_) | ReplicationStep::Promoting(_) if !copy.is_restore => {
            CopyState::FailingOver
        }
        ReplicationStep::LastSync(_) => CopyState::FailingOver,
        ReplicationStep::Downloading
        | ReplicationStep::Fencing(_)
        | ReplicationStep::Promoting(_) => CopyState::Restoring,
    };

    v1::VolumeCopy {
        node: copy.node.0,
        node_name: lookup::node_name(cluster.state, copy.node),
        node_down: !cluster.state.is_up(copy.node),
        state: state.into(),
        point: copy.point.as_ref().map(Into::into),
        size_bytes: copy.size_bytes,
        pause_millis: common::time::millis(copy.pause),
        activity: copy.activity,
        is_failing: copy.is_failing,
    }
}

fn kept_copy(cluster: ClusterView<'_>, copy: &KeptCopyView) -> v1::KeptCopy {
    v1::KeptCopy {
        id: copy.id.to_string(),
        volumes: copy.volumes.iter().map(ToString::to_string).collect(),
        node_name: copy.node_name.clone(),
        node_down: !cluster.state.is_up(copy.node),
        time_millis: copy.time.0,
        size_bytes: copy.size_bytes,
        reason: copy.reason.to_string(),
        expires_in_millis: copy.expires_in.map(common::time::millis),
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
        is_kept_copy: cluster.state.kept_in_place(volume, node).is_some(),
        node_down: !cluster.state.is_up(node),
        node_removed: holder.removed_node.is_some(),
    }
}
