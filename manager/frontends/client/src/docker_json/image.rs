//! An image as `docker image inspect` prints it, with the nodes and services that have it.

use super::value::{Object, object};
use crate::views::ImageView;
use common::time::calendar::rfc3339;

pub fn image(view: &ImageView) -> Object {
    let ImageView {
        image,
        nodes,
        services,
        rollbacks,
    } = view;
    let (tags, digests): (Vec<String>, Vec<String>) = image
        .references
        .iter()
        .cloned()
        .partition(|it| !it.contains('@'));

    object(&[
        ("ID", &image.version),
        ("RepoTags", &Some(tags)),
        ("RepoDigests", &Some(digests)),
        ("Created", &rfc3339(image.created)),
        ("Os", &image.platform.os),
        ("Architecture", &image.platform.arch),
        ("Variant", &image.platform.variant),
        ("Size", &image.bytes),
        ("Nodes", &Some(nodes.clone())),
        ("Services", &Some(services.clone())),
        ("RollbackServices", &Some(rollbacks.clone())),
    ])
}
