//! Asks a node to copy an image that no task waits for yet.
//! `manager_core::features::{spare_copies, prefetch}` decide which.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::features::registries;
use manager_core::features::spare_copies::ImageCopy;
use proto::v1;
use proto::v1::open_stream::Request;

pub(crate) async fn copy(cluster: &ClusterHandle, copy: &ImageCopy) {
    let ImageCopy { image, node, .. } = copy;
    tracing::info!(%image, %node, "copying an image to another node");

    if let Err(error) = request(cluster, copy).await {
        tracing::warn!(%error, %image, %node, "cannot copy the image");
    }
}

async fn request(cluster: &ClusterHandle, copy: &ImageCopy) -> StreamResult<()> {
    let request = Request::CopyImage(v1::FindImageRequest {
        reference: copy.image.as_given().to_owned(),
        platform: Some(v1::Platform::from(&copy.platform)),
        never_pull: !copy.may_pull(&cluster.state()),
        login: login_to_confirm(cluster, copy.clone()).await,
        ..Default::default()
    });

    match cluster.streams().ask(copy.node, request).await? {
        None => Ok(()),
        Some(_) => Err(NodeStreamError::Unexpected),
    }
}

/// The node has no task with this image, so it couldn't ask for the login by itself.
async fn login_to_confirm(cluster: &ClusterHandle, copy: ImageCopy) -> Option<v1::SealedLogin> {
    let login = registries::for_image(&cluster.state(), &copy.image)?;

    let leader = cluster.leader()?;
    let query = leader.query(move |leader| {
        let sources = leader.image_sources(copy.node, &copy.image, Some(&copy.platform));
        leader.needs_confirmation(&copy.image, &sources)
    });
    query.await.ok()?.then_some(login)
}
