//! The call of `skep outdated`: which services have a newer image.

use crate::features::images::updates;
use crate::features::images::versions::Resolver;
use crate::features::services;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::WallTime;
use common::service::Service;
use common::status::image::NewerImage;
use proto::v1;

pub(crate) async fn list_newer(call: &Context, _: v1::Empty) -> Reply<v1::ListNewerImagesResponse> {
    let cluster = call.cluster();
    let services = services::select(&cluster.state(), &[]).map_err(not_found)?;
    let mut resolver = Resolver::new(cluster);

    let mut images = Vec::new();
    for service in services {
        let mut listed = NewerImage {
            service: service.spec.name.clone(),
            current: service.spec.task.container.image.clone(),
            newest: None,
            remark: None,
            next_update: None,
        };

        match updates::find_newer(&mut resolver, &service).await {
            Ok(Some(newer)) => {
                listed.newest = Some(newer.image);
                match newer.obstacle {
                    Some(obstacle) => listed.remark = Some(obstacle.to_string()),
                    None => listed.next_update = next_update(&service, cluster.now().wall),
                }
            }
            Ok(None) => continue,
            Err(error) => listed.remark = Some(error.to_string()),
        }
        images.push((&listed).into());
    }
    Ok(v1::ListNewerImagesResponse { images })
}

fn next_update(service: &Service, now: WallTime) -> Option<String> {
    let policy = service.spec.auto_update.as_ref()?;
    let next = policy.at.next(&policy.zone, now)?;
    Some(policy.zone.display(next, now))
}
