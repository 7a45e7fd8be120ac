//! Asks registries which version of an image a tag means.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::features::registries;
use common::image::ImageRef;
use manager_core::requests::image_versions::{self, RegistryAnswer};
use proto::v1::{self, frame, open_stream::Request};

/// Lets an agent ask the registry of an image.
pub(crate) async fn ask_registry(cluster: &ClusterHandle, image: &ImageRef) -> RegistryAnswer {
    match request_digest(cluster, image).await {
        Ok(digest) if digest.is_empty() => RegistryAnswer::NotFound,
        Ok(digest) => RegistryAnswer::Found { digest },
        Err(error) => RegistryAnswer::Failed {
            reason: error.to_string(),
        },
    }
}

async fn request_digest(cluster: &ClusterHandle, image: &ImageRef) -> StreamResult<String> {
    let node = image_versions::registry_client(&cluster.state());
    let node = node.ok_or(NodeStreamError::Unavailable)?;

    let request = Request::ImageDigest(v1::DigestRequest {
        image: image.full().to_owned(),
        login: registries::for_image(&cluster.state(), image),
    });
    let Some(frame::Of::ImageDigest(digest)) = cluster.streams().ask(node, request).await? else {
        return Err(NodeStreamError::Unexpected);
    };
    Ok(digest)
}
