//! The calls of `skep volume`.

use super::convert::confirmation;
use crate::features::{replications, volumes};
use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, refused};
use manager_core::requests::volumes::VolumeRemoval;
use manager_core::status;
use proto::v1;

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

pub(crate) async fn accept_lost_writes(
    call: &Context,
    request: v1::AcceptLostWritesRequest,
) -> Reply<v1::Empty> {
    replications::accept_lost_writes(call.cluster(), &request.volume).await?;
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
    let found = cluster.read(move |view| status::volume_views(view, &request.volumes));
    let views = found.await?.map_err(refused)?;
    let mut response = v1::ListVolumesResponse {
        volumes: views.iter().map(Into::into).collect(),
        now: Some(v1::Stamp::from(&cluster.now())),
    };

    if call.is_read_only() {
        redaction::volumes(&mut response);
    }
    Ok(response)
}
