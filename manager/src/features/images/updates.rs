//! Looks for newer images: for automatic updates while this manager leads, and for `skep outdated`.
//! `manager_core::features::image_updates` decides.

use super::versions::{Resolved, Resolver};
use crate::cluster::{ClusterError, ClusterHandle};
use common::formats::text::one_line;
use common::image::ImageRef;
use common::service::Service;
use manager_core::features::image_updates;
use manager_core::requests::image_versions::RegistryAnswer;
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::state::image_updates::ImageUpdateChange;
use std::sync::Arc;
use std::time::Duration;

/// It is also the time in which the nodes report their images to a new leader.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
const PATCH_STEPS_MAX: usize = 20;

/// Why it is unknown whether there is a newer image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// Nothing newer was found, but there was a warning, as when the registry does not respond.
    #[error("{warning}")]
    Inconclusive { warning: String },
}

/// A newer version of a service's image.
#[derive(Debug)]
pub(crate) struct Newer {
    pub(crate) image: ImageRef,
    pub(crate) obstacle: Option<Obstacle>,
}

/// Why no automatic update will take a newer image.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("was rolled back before")]
    RolledBack,
    #[error("only on a node: deploy it, or use `skep build` or `skep image push`")]
    OnlyOnANode,
}

/// What gives a service another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Chooser {
    /// It takes an image that any node has under the tag.
    Deployment,
    /// It takes only images from a registry, from `skep build` and from `skep image push`.
    AutomaticUpdate,
}

/// Updates the services whose check is due. Sleeps while no service has automatic updates.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();
    let is_used = |state: &Arc<State>| {
        let mut services = state.active_services();
        services.any(|it| it.spec.auto_update.is_some())
    };

    while states.wait_for(is_used).await.is_ok() {
        tokio::time::sleep(CHECK_PERIOD).await;
        update_due_services(&cluster).await;
    }
}

async fn update_due_services(cluster: &ClusterHandle) {
    let now = cluster.now().wall;
    let mut resolver = Resolver::new(cluster);

    for (service, next_check) in image_updates::due(&cluster.state(), now) {
        let mut changes = vec![next_check];
        if image_updates::may_update(&service, now) {
            let found = newest(&mut resolver, &service, Chooser::AutomaticUpdate).await;

            let error = found.as_ref().err();
            let failure = error.map(|it| proto::limits::text(one_line(&it.to_string())));
            changes.push(ImageUpdateChange::EndCheck { failure });

            if let Ok(image) = found {
                changes.extend(image_updates::update(&service, image));
            }
        }

        let changes = changes.into_iter().map(|change| Change::ImageUpdate {
            service: service.id,
            change,
        });
        if let Err(error) = cluster.commit(changes.collect()).await {
            tracing::warn!(%error, "cannot commit an automatic update");
        }
    }
}

/// Looks for a newer image. One that an automatic update would take is preferred.
pub(crate) async fn find_newer(
    resolver: &mut Resolver<'_>,
    service: &Arc<Service>,
) -> Result<Option<Newer>, LookupError> {
    if service.spec.auto_update.is_none() {
        return newer(resolver, service, Chooser::Deployment).await;
    }
    if let Some(found) = newer(resolver, service, Chooser::AutomaticUpdate).await? {
        return Ok(Some(found));
    }

    let Some(mut found) = newer(resolver, service, Chooser::Deployment).await? else {
        return Ok(None);
    };
    found.obstacle.get_or_insert(Obstacle::OnlyOnANode);
    Ok(Some(found))
}

async fn newer(
    resolver: &mut Resolver<'_>,
    service: &Arc<Service>,
    chooser: Chooser,
) -> Result<Option<Newer>, LookupError> {
    let image = newest(resolver, service, chooser).await?;
    if !image_updates::is_newer(service, &image) {
        return Ok(None);
    }

    let obstacle = image_updates::was_rejected(service, &image).then_some(Obstacle::RolledBack);
    Ok(Some(Newer { image, obstacle }))
}

/// Returns the version that the service would get now, with the highest patch number if it follows
/// those.
async fn newest(
    resolver: &mut Resolver<'_>,
    service: &Arc<Service>,
    chooser: Chooser,
) -> Result<ImageRef, LookupError> {
    let current = &service.spec.task.container.image;
    let Some(tag) = current.without_digest() else {
        return Ok(current.clone());
    };
    let tag = highest_patch(resolver, service, tag).await;

    let Resolved { image, warning } = match chooser {
        Chooser::Deployment => resolver.resolve_for_deployment(service, tag).await?,
        Chooser::AutomaticUpdate => {
            let service = Arc::clone(service);
            resolver.resolve_for_automatic_update(service, tag).await?
        }
    };

    if let Some(warning) = warning
        && !image_updates::is_newer(service, &image)
    {
        return Err(LookupError::Inconclusive { warning });
    }
    Ok(image)
}

async fn highest_patch(
    resolver: &mut Resolver<'_>,
    service: &Service,
    mut tag: ImageRef,
) -> ImageRef {
    for _ in 0..PATCH_STEPS_MAX {
        let candidates = image_updates::next_patches(service, &tag);
        let answers = resolver.ask_registries(candidates.iter().collect()).await;

        let exists = |it: &ImageRef| matches!(answers.get(it), Some(RegistryAnswer::Found { .. }));
        let Some(next) = candidates.into_iter().find(exists) else {
            break;
        };
        tag = next;
    }
    tag
}
