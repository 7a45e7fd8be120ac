//! Looks for newer images: for automatic updates while this manager leads, and for `skep outdated`.
//! `manager_core::features::image_updates` decides.

use crate::cluster::leader::LeaderHandle;
use crate::features::images::versions::{self as image_versions, Registries};
use crate::manager::Manager;
use common::image::{ImageRef, ResolveImage};
use common::service::Service;
use manager_core::features::image_updates;
use manager_core::state::change::Change;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// Also the time in which the nodes report their images to a new leader.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
const PATCH_STEPS_MAX: usize = 20;

pub(crate) async fn run(manager: Manager, _: LeaderHandle) {
    let mut states = manager.feed().states();
    let is_used = |it: &Arc<Service>| it.spec.auto_update.is_some();
    while states
        .wait_for(|it| it.active_services().any(is_used))
        .await
        .is_ok()
    {
        tokio::time::sleep(CHECK_PERIOD).await;
        let (now, mut registries) = (manager.now().wall, Registries::new(&manager));
        for (service, next_check) in image_updates::due(&manager.state(), now) {
            let mut changes = vec![next_check];
            if image_updates::may_update(&service, now) {
                match newest(&mut registries, &service, Chooser::AutomaticUpdate).await {
                    Ok(image) => changes.extend(image_updates::update(&service, image)),
                    Err(error) => {
                        tracing::warn!(service = %service.spec.name, error, "cannot look for an image");
                    }
                }
            }
            let changes = changes.into_iter().map(|change| Change::ImageUpdate {
                service: service.id,
                change,
            });
            if let Err(error) = manager.commit(changes.collect()).await {
                tracing::warn!(error = error.message(), "cannot commit an automatic update");
            }
        }
    }
}

/// What gives a service another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chooser {
    /// It takes an image that any node has under the tag.
    Deployment,
    /// It takes only images from a registry, from `skep build` and from `skep image push`.
    AutomaticUpdate,
}

/// The version that the service would get now, with the highest patch number if it follows those.
pub(crate) async fn newest(
    registries: &mut Registries<'_>,
    service: &Arc<Service>,
    chooser: Chooser,
) -> Result<ImageRef, String> {
    let current = &service.spec.task.container.image;
    let Some(tag) = current.without_digest() else {
        return Ok(current.clone());
    };
    let tag = highest_patch(registries, service, tag).await;

    let resolved = match chooser {
        Chooser::Deployment => resolve_for_deployment(registries, service, tag).await,
        Chooser::AutomaticUpdate => {
            registries
                .resolve_for_automatic_update(Arc::clone(service), tag)
                .await
        }
    };
    let (found, warning) = resolved.map_err(|it| it.message().to_owned())?;
    warning
        .filter(|_| !image_updates::is_newer(service, &found))
        .map_or(Ok(found), Err)
}

async fn highest_patch(
    registries: &mut Registries<'_>,
    service: &Service,
    mut tag: ImageRef,
) -> ImageRef {
    for _ in 0..PATCH_STEPS_MAX {
        let candidates = image_updates::next_patches(service, &tag);
        let answers = registries.ask(candidates.iter().collect()).await;
        let exists = |it: &ImageRef| matches!(answers.get(it), Some(Ok(it)) if !it.is_empty());
        let Some(next) = candidates.into_iter().find(exists) else {
            break;
        };
        tag = next;
    }
    tag
}

/// Also returns a warning.
async fn resolve_for_deployment(
    registries: &mut Registries<'_>,
    service: &Service,
    tag: ImageRef,
) -> Result<(ImageRef, Option<String>), Status> {
    let mut spec = service.spec.clone();
    Arc::make_mut(&mut spec.task).container.image = tag;

    let specs = std::slice::from_mut(&mut spec);
    let mut warnings =
        image_versions::resolve_with(registries, specs, ResolveImage::Always).await?;
    Ok((spec.task.container.image.clone(), warnings.pop()))
}
