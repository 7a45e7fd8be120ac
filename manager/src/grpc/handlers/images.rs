//! Image requests: list, remove, prune and push. `manager_core::requests::images` decides which
//! nodes act.

use crate::cluster::node_streams::{
    NodeStream, NodeStreamError, NodeStreams, StreamResult, ToNode,
};
use crate::features::images::reports as image_reports;
use crate::features::images::versions as image_versions;
use crate::grpc::Reply;
use crate::grpc::handlers::control::{not_found, refused};
use crate::grpc::handlers::status;
use crate::manager::Manager;
use common::image::platform::Platform;
use common::{Name, NodeId};
use futures_util::future::join_all;
use manager_core::requests::images::{self, ClusterImage, Needed, Removal};
use manager_core::state::{State, lookup};
use proto::v1;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use std::collections::BTreeSet;
use tonic::{Status, Streaming};

pub(crate) async fn list(
    manager: &Manager,
    request: v1::ListImagesRequest,
) -> Reply<v1::ListImagesResponse> {
    image_reports::refresh(manager).await;
    let found = status::read(manager, move |cluster| {
        let mut all = images::all(cluster.state, cluster.reported);
        all.retain(|it| {
            !request.only_available || it.nodes.iter().any(|it| cluster.state.is_up(*it))
        });
        if request.images.is_empty() {
            return Ok(all.iter().map(|it| view(cluster.state, it)).collect());
        }
        let mut found = Vec::new();
        for given in &request.images {
            let versions = images::find(&all, given).map_err(not_found)?;
            found.extend(versions.into_iter().map(|it| view(cluster.state, it)));
        }
        Ok(found)
    });
    Ok(v1::ListImagesResponse {
        images: found.await?,
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

fn view(
    state: &State,
    ClusterImage {
        image,
        nodes,
        users,
    }: &ClusterImage,
) -> v1::ImageView {
    let names = |names: &BTreeSet<Name>| names.iter().map(ToString::to_string).collect();
    let mut nodes: Vec<String> = nodes
        .iter()
        .map(|it| lookup::node_name(state, *it))
        .collect();
    nodes.sort();
    v1::ImageView {
        image: Some(image.into()),
        nodes,
        services: names(&users.services),
        rollbacks: names(&users.rollbacks),
    }
}

pub(crate) async fn remove(
    manager: &Manager,
    request: v1::RemoveImagesRequest,
) -> Reply<v1::RemoveImagesResponse> {
    let v1::RemoveImagesRequest {
        images: given,
        force,
    } = request;
    let needed = if force {
        Needed::Remove
    } else {
        Needed::Refuse
    };
    let removal = status::read(manager, move |cluster| {
        images::remove(cluster.state, cluster.reported, &given, needed).map_err(refused)
    });
    let options = v1::ImageRemoval {
        force,
        ..v1::ImageRemoval::default()
    };
    Ok(remove_from_nodes(manager, removal.await?, &options).await)
}

pub(crate) async fn prune(
    manager: &Manager,
    request: v1::PruneImagesRequest,
) -> Reply<v1::RemoveImagesResponse> {
    let removal = status::read(manager, |cluster| {
        Ok(images::prune(cluster.state, cluster.reported))
    });
    let only_own = !request.all;
    let options = v1::ImageRemoval {
        only_own,
        only_unused: true,
        ..v1::ImageRemoval::default()
    };
    Ok(remove_from_nodes(manager, removal.await?, &options).await)
}

pub(crate) async fn unused(manager: &Manager, node: NodeId) -> Reply<v1::UnusedImages> {
    let versions = status::read(manager, move |cluster| {
        Ok(images::unused(cluster.state, cluster.reported, node))
    });
    Ok(v1::UnusedImages {
        versions: versions.await?,
    })
}

async fn remove_from_nodes(
    manager: &Manager,
    removal: Removal,
    options: &v1::ImageRemoval,
) -> v1::RemoveImagesResponse {
    let state = manager.state();
    let removals = removal.into_iter().map(|(node, images)| {
        let removal = v1::ImageRemoval {
            images,
            ..options.clone()
        };
        let (node_name, streams) = (lookup::node_name(&state, node), manager.streams.clone());
        async move {
            let removed = remove_from_node(&streams, node, removal).await;
            let removed = removed.unwrap_or_else(|error| v1::RemovedImages {
                failures: vec![error.to_string()],
                ..v1::RemovedImages::default()
            });
            v1::RemovedImages {
                node_name,
                ..removed
            }
        }
    });
    let mut nodes = join_all(removals).await;
    nodes.retain(|it| !it.removed.is_empty() || !it.failures.is_empty());
    nodes.sort_by(|a, b| a.node_name.cmp(&b.node_name));
    v1::RemoveImagesResponse { nodes }
}

async fn remove_from_node(
    streams: &NodeStreams,
    node: NodeId,
    removal: v1::ImageRemoval,
) -> StreamResult<v1::RemovedImages> {
    let mut stream = streams.open(node, Request::RemoveImages(removal)).await?;
    let Some(frame::Of::RemovedImages(removed)) = stream.next().await? else {
        return Err(NodeStreamError::Unexpected);
    };
    Ok(removed)
}

/// Passes an archive to a node while it arrives. `contacted`: the node on which the user ran the
/// command.
pub(crate) async fn push(
    manager: &Manager,
    mut archive: Streaming<v1::PushImageRequest>,
    contacted: Option<NodeId>,
) -> Reply<v1::PushImageResponse> {
    let first = archive.message().await?;
    let first = first.ok_or_else(|| Status::invalid_argument("the archive is empty"))?;
    let state = manager.state();
    let platform = match first.platform {
        Some(platform) => Platform::try_from(platform)?,
        None => {
            let contacted = contacted.and_then(|it| state.node(it));
            contacted
                .map(|it| it.description.platform.clone())
                .unwrap_or_default()
        }
    };
    let node = images::push_target(&state, &platform).map_err(refused)?;
    let node_name = lookup::node_name(&state, node);
    let failed =
        |error: NodeStreamError| Status::failed_precondition(format!("{node_name}: {error}"));
    let stream = manager
        .streams
        .open(node, Request::LoadImages(first.bytes))
        .await;
    let images = load(stream.map_err(failed)?, first.content, archive)
        .await?
        .map_err(failed)?;

    image_versions::record_builds(manager, &images, vec![node]).await?;
    Ok(v1::PushImageResponse { node_name, images })
}

/// Returns the names of the loaded images. The outer error is the client's.
async fn load(
    mut stream: NodeStream,
    first: Vec<u8>,
    mut archive: Streaming<v1::PushImageRequest>,
) -> Reply<StreamResult<Vec<String>>> {
    let to_node = stream.to_node.clone();
    let forward = async {
        let mut next = Some(first);
        while let Some(piece) = next {
            if !send(&to_node, frame::Of::Content(piece)).await {
                return Ok(());
            }
            next = archive.message().await?.map(|it| it.content);
        }
        send(&to_node, frame::Of::Complete(v1::Empty {})).await;
        Ok::<(), Status>(())
    };
    tokio::pin!(forward);
    let mut is_forwarded = false;
    loop {
        tokio::select! {
            answer = stream.next() => return Ok(match answer {
                Ok(Some(frame::Of::LoadedImages(loaded))) => Ok(loaded.images),
                Ok(_) => Err(NodeStreamError::Unexpected),
                Err(error) => Err(error),
            }),
            forwarded = &mut forward, if !is_forwarded => {
                forwarded?;
                is_forwarded = true;
            }
        }
    }
}

/// Returns false if the node no longer accepts frames. Then it has sent the reason.
async fn send(to_node: &ToNode, frame: frame::Of) -> bool {
    to_node
        .send(Ok(v1::Frame { of: Some(frame) }))
        .await
        .is_ok()
}
