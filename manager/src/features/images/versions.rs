//! Asks registries which version of an image a tag means, and has nodes pull it.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::features::error::{OperationError, OperationResult};
use crate::features::{commands, registries};
use common::NodeId;
use common::command::Risks;
use common::image::ImageRef;
use common::status::image::NewerImage;
use manager_core::commands::{Caller, newer_images};
use manager_core::requests::image_versions::{self, RegistryAnswer};
use manager_core::state::lookup;
use proto::v1::{self, frame, open_stream::Request};

/// Lets an agent ask the registry of an image.
pub(crate) async fn ask_registry(cluster: &ClusterHandle, image: &ImageRef) -> RegistryAnswer {
    let answer = request_digest(cluster, image).await;
    answer.unwrap_or_else(|error| RegistryAnswer::Failed {
        reason: error.to_string(),
    })
}

/// Returns the services whose image has a newer version.
pub(crate) async fn find_newer(cluster: &ClusterHandle) -> OperationResult<Vec<NewerImage>> {
    let caller = Caller {
        node: None,
        risks: &Risks::Refuse,
    };
    commands::evaluate(cluster, caller, newer_images).await
}

/// Has a node pull an image with the cluster's login, as if a user had run `docker pull` there.
pub(crate) async fn pull(
    cluster: &ClusterHandle,
    node: NodeId,
    image: &ImageRef,
    platform: Option<v1::Platform>,
) -> OperationResult {
    let request = Request::PullImage(v1::FindImageRequest {
        reference: image.as_given().to_owned(),
        platform,
        login: registries::for_image(&cluster.state(), image),
        ..Default::default()
    });

    let cause = match cluster.streams().ask(node, request).await {
        Ok(None) => return Ok(()),
        Ok(Some(_)) => NodeStreamError::Unexpected,
        Err(error) => error,
    };

    let node_name = lookup::node_name(&cluster.state(), node);
    Err(OperationError::Node { node_name, cause })
}

async fn request_digest(cluster: &ClusterHandle, image: &ImageRef) -> StreamResult<RegistryAnswer> {
    let node = image_versions::registry_client(&cluster.state());
    let node = node.ok_or(NodeStreamError::Unavailable)?;

    let request = Request::ImageDigest(v1::DigestRequest {
        image: image.full().to_owned(),
        login: registries::for_image(&cluster.state(), image),
    });
    match cluster.streams().ask(node, request).await? {
        Some(frame::Of::ImageDigest(digest)) if digest.is_empty() => Ok(RegistryAnswer::NotFound),
        Some(frame::Of::ImageDigest(digest)) => Ok(RegistryAnswer::Found { digest }),
        Some(frame::Of::ImageDenied(reason)) => Ok(RegistryAnswer::Denied { reason }),
        Some(_) | None => Err(NodeStreamError::Unexpected),
    }
}
