//! Replaces the tags of images by versions when services are deployed.
//! `manager_core::requests::image_versions` decides.

use super::time_zones;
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

/// Asks the registries, but for each image only once.
pub(crate) struct Registries<'a> {
    manager: &'a Manager,
    answers: RegistryAnswers,
    has_refreshed: bool,
}

impl<'a> Registries<'a> {
    pub(crate) fn new(manager: &'a Manager) -> Registries<'a> {
        Registries { manager, answers: RegistryAnswers::new(), has_refreshed: false }
    }

    pub(crate) async fn ask(&mut self, mut images: BTreeSet<&ImageRef>) -> &RegistryAnswers {
        images.retain(|it| !self.answers.contains_key(it));
        let manager = self.manager;
        let answers = images.into_iter().map(|image| async move {
            (image.clone(), ask_registry(manager, image).await.map_err(|error| error.to_string()))
        });
        self.answers.extend(join_all(answers).await);
        &self.answers
    }
}

/// Adds what depends on the place and time of a deployment: time zones, and versions of images.
/// Returns warnings.
pub(super) async fn resolve(
    manager: &Manager,
    specs: &mut [ServiceSpec],
    resolve: ResolveImage,
) -> Reply<Vec<String>> {
    specs.iter_mut().flat_map(ServiceSpec::time_zones_mut).try_for_each(time_zones::resolve)?;
    resolve_with(&mut Registries::new(manager), specs, resolve).await
}

pub(crate) async fn resolve_with(
    registries: &mut Registries<'_>,
    specs: &mut [ServiceSpec],
    resolve: ResolveImage,
) -> Reply<Vec<String>> {
    let manager = registries.manager;
    let has_tag = |it: &ServiceSpec| it.task.container.image.repository_and_tag().is_some();
    if resolve != ResolveImage::Never && specs.iter().any(has_tag) && !registries.has_refreshed {
        registries.has_refreshed = true;
        image_reports::refresh(manager).await;
    }
    let given = specs.to_vec();
    let found = status::read(manager, move |cluster| {
        let find = |it| image_versions::find(cluster.state, cluster.reported, it, resolve);
        Ok(given.iter().map(find).collect::<Vec<_>>())
    });
    let found = found.await?;
    let answers = registries.ask(found.iter().flat_map(ImageVersion::lookups).collect()).await;
    let mut warnings = BTreeSet::new();
    for (spec, version) in specs.iter_mut().zip(found) {
        let (image, warning) = version.choose(answers);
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
