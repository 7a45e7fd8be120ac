//! The call of `skep outdated`: which services have a newer image.

use crate::features::images::updates;
use crate::features::images::versions::Resolver;
use crate::features::services;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::WallTime;
use common::service::Service;
use proto::v1;

pub(crate) async fn list_newer(call: &Context, _: v1::Empty) -> Reply<v1::ListNewerImagesResponse> {
    let cluster = call.cluster();
    let services = services::select(&cluster.state(), &[]).map_err(not_found)?;
    let mut resolver = Resolver::new(cluster);

    let mut images = Vec::new();
    for service in services {
        let mut listed = v1::NewerImage {
            service: service.spec.name.to_string(),
            current: service.spec.task.container.image.to_string(),
            ..v1::NewerImage::default()
        };

        match updates::find_newer(&mut resolver, &service).await {
            Ok(Some(newer)) => {
                listed.newest = newer.image.to_string();
                match newer.obstacle {
                    Some(obstacle) => listed.remark = obstacle.to_string(),
                    None => listed.next_update = next_update(&service, cluster.now().wall),
                }
            }
            Ok(None) => continue,
            Err(error) => listed.remark = error.to_string(),
        }
        images.push(listed);
    }
    Ok(v1::ListNewerImagesResponse { images })
}

/// Returns an empty text if the service has no automatic updates.
fn next_update(service: &Service, now: WallTime) -> String {
    if let Some(policy) = &service.spec.auto_update
        && let Some(next) = policy.at.next(&policy.zone, now)
    {
        return policy.zone.display(next, now);
    }
    String::new()
}
