//! Replaces the tags of images by versions when services are deployed.
//! `manager_core::requests::image_versions` decides.

use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::features::images::reports as image_reports;
use crate::features::time_zones;
use crate::grpc::Reply;
use crate::grpc::handlers::registries;
use crate::grpc::handlers::status;
use crate::manager::Manager;
use common::NodeId;
use common::image::{ImageRef, ResolveImage};
use common::service::{Service, ServiceSpec};
use futures_util::future::join_all;
use manager_core::requests::image_versions::{self, ImageVersion, RegistryAnswers};
use manager_core::status::ClusterView;
use proto::v1;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::Status;

/// Asks the registries, but for each image only once.
pub(crate) struct Registries<'a> {
    manager: &'a Manager,
    answers: RegistryAnswers,
    has_refreshed: bool,
}

impl<'a> Registries<'a> {
    pub(crate) fn new(manager: &'a Manager) -> Registries<'a> {
        Registries {
            manager,
            answers: RegistryAnswers::new(),
            has_refreshed: false,
        }
    }

    pub(crate) async fn ask(&mut self, mut images: BTreeSet<&ImageRef>) -> &RegistryAnswers {
        images.retain(|it| !self.answers.contains_key(it));
        let manager = self.manager;
        let answers = images.into_iter().map(|image| async move {
            (
                image.clone(),
                ask_registry(manager, image)
                    .await
                    .map_err(|error| error.to_string()),
            )
        });
        self.answers.extend(join_all(answers).await);
        &self.answers
    }

    /// The version of the tag that an automatic update may take, and a warning.
    pub(crate) async fn resolve_for_automatic_update(
        &mut self,
        service: Arc<Service>,
        tag: ImageRef,
    ) -> Reply<(ImageRef, Option<String>)> {
        let found = status::read(self.manager, move |cluster| {
            let ClusterView {
                state, reported, ..
            } = cluster;
            Ok(image_versions::find_for_automatic_update(
                state, reported, &service, &tag,
            ))
        });
        let version = found.await?;

        let answers = self.ask(version.lookups().into_iter().collect()).await;
        Ok(version.choose(answers))
    }
}

/// Adds what depends on the place and time of a deployment: time zones, and versions of images.
/// Returns warnings.
pub(crate) async fn resolve(
    manager: &Manager,
    specs: &mut [ServiceSpec],
    resolve: ResolveImage,
) -> Reply<Vec<String>> {
    specs
        .iter_mut()
        .flat_map(ServiceSpec::time_zones_mut)
        .try_for_each(time_zones::resolve)?;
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
    let answers = registries
        .ask(found.iter().flat_map(ImageVersion::lookups).collect())
        .await;
    let mut warnings = BTreeSet::new();
    for (spec, version) in specs.iter_mut().zip(found) {
        let (image, warning) = version.choose(answers);
        Arc::make_mut(&mut spec.task).container.image = image;
        warnings.extend(warning);
    }
    Ok(warnings.into_iter().collect())
}

/// Lets automatic updates take the images that a user has just built or pushed on these nodes.
pub(crate) async fn record_builds(
    manager: &Manager,
    names: &[String],
    nodes: Vec<NodeId>,
) -> Reply<()> {
    if manager
        .state()
        .active_services()
        .all(|it| it.spec.auto_update.is_none())
    {
        return Ok(());
    }

    image_reports::refresh(manager).await;
    let tags: Vec<ImageRef> = names.iter().filter_map(|it| it.parse().ok()).collect();
    let changes = status::read(manager, move |cluster| {
        Ok(image_versions::record_builds(
            cluster.state,
            cluster.reported,
            &tags,
            &nodes,
        ))
    });

    let recorded = async { manager.commit(changes.await?).await };
    recorded.await.map_err(|status| {
        let reason = status.message();
        let text = format!("the image exists, but automatic updates will not take it: {reason}");
        Status::new(status.code(), text)
    })
}

/// Returns the digest.
pub(crate) async fn ask_registry(manager: &Manager, image: &ImageRef) -> StreamResult<String> {
    let node = image_versions::registry_client(&manager.state());
    let node = node.ok_or(NodeStreamError::Unavailable)?;
    let login = registries::for_image(manager, image);
    let request = v1::DigestRequest {
        image: image.full().to_owned(),
        login,
    };
    let mut stream = manager
        .streams
        .open(node, Request::ImageDigest(request))
        .await?;
    let Some(frame::Of::ImageDigest(digest)) = stream.next().await? else {
        return Err(NodeStreamError::Unexpected);
    };
    Ok(digest)
}
