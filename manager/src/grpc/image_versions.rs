//! Replaces the tags of images by versions when services are deployed.
//! `manager_core::requests::image_versions` decides.

use super::{Reply, image_reports, registries, status};
use crate::manager::Manager;
use crate::node_streams::{NodeStreamError, StreamResult};
use common::image::{ImageRef, ResolveImage};
use common::service::ServiceSpec;
use futures_util::future::join_all;
use manager_core::requests::image_versions::{self, ImageVersion, RegistryAnswers};
use proto::v1;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns warnings.
pub(super) async fn resolve(
    manager: &Manager,
    specs: &mut [ServiceSpec],
    resolve: ResolveImage,
) -> Reply<Vec<String>> {
    let has_tag = |it: &ServiceSpec| it.task.container.image.repository_and_tag().is_some();
    if resolve != ResolveImage::Never && specs.iter().any(has_tag) {
        image_reports::refresh(manager).await;
    }
    let given = specs.to_vec();
    let found = status::read(manager, move |cluster| {
        let find = |it| image_versions::find(cluster.state, cluster.reported, it, resolve);
        Ok(given.iter().map(find).collect::<Vec<_>>())
    });
    let found = found.await?;
    let images: BTreeSet<ImageRef> =
        found.iter().flat_map(ImageVersion::lookups).cloned().collect();
    let answers = images.into_iter().map(|image| async move {
        let digest = ask_registry(manager, &image).await.map_err(|error| error.to_string());
        (image, digest)
    });
    let answers: RegistryAnswers = join_all(answers).await.into_iter().collect();
    let mut warnings = BTreeSet::new();
    for (spec, version) in specs.iter_mut().zip(found) {
        let (image, warning) = version.choose(&answers);
        Arc::make_mut(&mut spec.task).container.image = image;
        warnings.extend(warning);
    }
    Ok(warnings.into_iter().collect())
}

/// Returns the digest.
pub(super) async fn ask_registry(manager: &Manager, image: &ImageRef) -> StreamResult<String> {
    let node = image_versions::registry_client(&manager.state());
    let node = node.ok_or(NodeStreamError::Unavailable)?;
    let login = registries::for_image(manager, image);
    let request = v1::DigestRequest { image: image.full().to_owned(), login };
    let mut stream = manager.streams.open(node, Request::ImageDigest(request)).await?;
    let Some(frame::Of::ImageDigest(digest)) = stream.next().await? else {
        return Err(NodeStreamError::Unexpected);
    };
    Ok(digest)
}
