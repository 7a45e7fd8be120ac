//! The call of `skep outdated`: which services have a newer image.

use crate::features::images::updates::{Chooser, newest};
use crate::features::images::versions::Registries;
use crate::grpc::Reply;
use crate::grpc::handlers::status::select_services;
use crate::manager::Manager;
use common::service::Service;
use manager_core::features::image_updates::{is_newer, was_rejected};
use proto::v1;
use std::sync::Arc;

const ONLY_ON_A_NODE: &str = "only on a node: deploy it, or use `skep build` or `skep image push`";

/// A newer version of a service's image.
struct Newer {
    /// Empty if the search has failed.
    image: String,
    /// Why no automatic update will take it.
    remark: String,
}

pub(crate) async fn newer_images(
    manager: &Manager,
    _: v1::Empty,
) -> Reply<v1::ListNewerImagesResponse> {
    let (mut registries, mut images) = (Registries::new(manager), Vec::new());
    for service in select_services(&manager.state(), &[])? {
        let Some(Newer {
            image: newest,
            remark,
        }) = find_newer(&mut registries, &service).await
        else {
            continue;
        };
        let now = manager.now().wall;
        let policy = service
            .spec
            .auto_update
            .as_ref()
            .filter(|_| remark.is_empty());
        let next = policy.and_then(|it| Some(it.zone.display(it.at.next(&it.zone, now)?, now)));
        images.push(v1::NewerImage {
            service: service.spec.name.to_string(),
            current: service.spec.task.container.image.to_string(),
            newest,
            remark,
            next_update: next.unwrap_or_default(),
        });
    }
    Ok(v1::ListNewerImagesResponse { images })
}

async fn find_newer(registries: &mut Registries<'_>, service: &Arc<Service>) -> Option<Newer> {
    if service.spec.auto_update.is_none() {
        return newer(registries, service, Chooser::Deployment).await;
    }
    if let Some(found) = newer(registries, service, Chooser::AutomaticUpdate).await {
        return Some(found);
    }

    let mut found = newer(registries, service, Chooser::Deployment).await?;
    if found.remark.is_empty() {
        ONLY_ON_A_NODE.clone_into(&mut found.remark);
    }
    Some(found)
}

async fn newer(
    registries: &mut Registries<'_>,
    service: &Arc<Service>,
    chooser: Chooser,
) -> Option<Newer> {
    match newest(registries, service, chooser).await {
        Ok(image) if !is_newer(service, &image) => None,
        Ok(image) => {
            let remark = if was_rejected(service, &image) {
                "was rolled back before"
            } else {
                ""
            };
            Some(Newer {
                image: image.to_string(),
                remark: remark.to_owned(),
            })
        }
        Err(reason) => Some(Newer {
            image: String::new(),
            remark: reason,
        }),
    }
}
