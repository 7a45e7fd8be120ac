//! The calls of `skep image` and `skep image build`, and of nodes that look for or clean up images.

use super::convert::replies;
use crate::features::images::builds::{self, BuildRequest, ContextPart};
use crate::features::images::removal::{self, Prune};
use crate::features::images::search::{self, Wanted};
use crate::features::images::{reports, versions};
use crate::grpc::context::Context;
use crate::grpc::errors::{Replies, Reply, invalid, not_found};
use common::image::ImageRef;
use common::image::platform::Platform;
use common::{Name, NodeId};
use futures_util::{StreamExt as _, stream};
use manager_core::requests::images::{self, ClusterImage};
use manager_core::state::State;
use manager_core::state::lookup::{self, NotFound};
use manager_core::status::ClusterView;
use proto::v1;
use proto::v1::build_image_request::Of as BuildInput;
use std::collections::BTreeSet;
use tonic::Streaming;

/// A search has a size limit, because the leader keeps each pull for a while.
const SEARCH_BYTES_MAX: usize = 2 << 10;

pub(crate) async fn list(
    call: &Context,
    request: v1::ListImagesRequest,
) -> Reply<v1::ListImagesResponse> {
    let cluster = call.cluster();
    reports::refresh(cluster).await;

    let found = cluster.read(move |view| select(view, &request));
    Ok(v1::ListImagesResponse {
        images: found.await?.map_err(not_found)?,
        now: Some(v1::Stamp::from(&cluster.now())),
    })
}

fn select(
    view: ClusterView<'_>,
    request: &v1::ListImagesRequest,
) -> Result<Vec<v1::ImageView>, NotFound> {
    let state = view.state;
    let mut all = images::all(state, view.reported);
    if request.only_available {
        all.retain(|image| image.nodes.iter().any(|node| state.is_up(*node)));
    }

    let mut selected = Vec::new();
    if request.images.is_empty() {
        selected.extend(&all);
    }
    for given in &request.images {
        selected.extend(images::find(&all, given)?);
    }
    Ok(selected.into_iter().map(|it| write(state, it)).collect())
}

fn write(state: &State, image: &ClusterImage) -> v1::ImageView {
    let names = |names: &BTreeSet<Name>| names.iter().map(ToString::to_string).collect();
    let nodes = image.nodes.iter().map(|it| lookup::node_name(state, *it));
    let mut nodes: Vec<String> = nodes.collect();
    nodes.sort();

    v1::ImageView {
        image: Some((&image.image).into()),
        nodes,
        services: names(&image.users.services),
        rollbacks: names(&image.users.rollbacks),
    }
}

pub(crate) async fn pull(call: &Context, request: v1::PullImageRequest) -> Reply<v1::Empty> {
    let image: ImageRef = request.image.parse().map_err(invalid)?;
    let node = NodeId(request.node);

    versions::pull(call.cluster(), node, &image, request.platform).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(
    call: &Context,
    request: v1::RemoveImagesRequest,
) -> Reply<v1::RemoveImagesResponse> {
    let nodes = removal::remove(call.cluster(), request.images, request.force).await?;
    Ok(v1::RemoveImagesResponse { nodes })
}

pub(crate) async fn prune(
    call: &Context,
    request: v1::PruneImagesRequest,
) -> Reply<v1::RemoveImagesResponse> {
    let which = if request.all {
        Prune::All
    } else {
        Prune::OnlyOwn
    };
    let nodes = removal::prune(call.cluster(), which).await?;
    Ok(v1::RemoveImagesResponse { nodes })
}

pub(crate) async fn build(
    call: &Context,
    mut messages: Streaming<v1::BuildImageRequest>,
) -> Reply<Replies<v1::BuildImageResponse>> {
    let Some(BuildInput::Start(start)) = messages.message().await?.and_then(|it| it.of) else {
        return Err(invalid("a build must begin with its options"));
    };

    let options = start.options.unwrap_or_default();
    let images: Result<Vec<ImageRef>, _> = options.tags.iter().map(|it| it.parse()).collect();
    let platforms = start.platforms.into_iter().map(Platform::try_from);
    let request = BuildRequest {
        images: images.map_err(invalid)?,
        platforms: platforms.collect::<Result<_, _>>()?,
        node: Some(call.resolve_node(&start.node)).filter(|it| !it.is_empty()),
        options,
    };

    let context = tokio_stream::StreamExt::map_while(messages, read_context_part);
    let output = builds::start(call.cluster(), request, context.boxed()).await?;
    Ok(replies(output))
}

/// Returns `None` if the connection has failed, or the message does not belong to a context.
fn read_context_part(message: Reply<v1::BuildImageRequest>) -> Option<ContextPart> {
    match message.ok()?.of? {
        BuildInput::Context(piece) => Some(ContextPart::Piece(piece)),
        BuildInput::Complete(v1::Empty {}) => Some(ContextPart::Complete),
        BuildInput::Start(_) => None,
    }
}

pub(crate) async fn find(
    call: &Context,
    request: v1::FindImageRequest,
) -> Reply<Replies<v1::ImageLocation>> {
    let node = call.calling_node()?;
    if proto::limits::size(&request) > SEARCH_BYTES_MAX {
        return Err(invalid("the request is too large"));
    }
    let wanted = Wanted {
        node,
        image: request.reference.parse().map_err(invalid)?,
        platform: request.platform.map(Platform::try_from).transpose()?,
        never_pull: request.never_pull,
    };

    let cluster = call.cluster();
    let pulls = &call.backend.image_pulls;
    if request.login_only {
        let location = search::login(cluster, &wanted);
        return Ok(stream::iter([Ok(location)]).boxed());
    }
    if !request.refusal.is_empty() {
        search::report_refusal(cluster, pulls, wanted, request.refusal)?;
        return Ok(stream::empty().boxed());
    }
    Ok(replies(search::find(cluster, pulls, wanted)?))
}

pub(crate) async fn list_unused(call: &Context, _: v1::Empty) -> Reply<v1::UnusedImages> {
    let node = call.calling_node()?;
    let cluster = call.cluster();

    let unused = cluster.read(move |view| images::unused(view.state, view.reported, node));
    Ok(v1::UnusedImages {
        versions: unused.await?,
    })
}
