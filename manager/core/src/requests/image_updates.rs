//! How automatic updates affect the deployment of a stack.

use crate::state::State;
use common::image::ImageRef;
use common::service::image_updates::Follow;
use common::service::{STACK_IMAGE_LABEL, ServiceSpec};
use std::sync::Arc;

/// Keeps a newer patch version that the service has got, unless the file names another image now.
pub(super) fn keep_patch(state: &State, new: &mut ServiceSpec) {
    let Some(service) = state.service_named(new.name.as_str()) else {
        return;
    };
    let current = &service.spec;
    let current_image = &current.task.container.image;

    let follow = new.auto_update.as_ref().map(|it| it.follow);
    let is_same_file = current.labels.get(STACK_IMAGE_LABEL) == new.labels.get(STACK_IMAGE_LABEL);
    let is_newer = is_newer_patch(current_image, &new.task.container.image);

    if follow == Some(Follow::Patch) && is_same_file && is_newer {
        Arc::make_mut(&mut new.task).container.image = current_image.clone();
    }
}

/// Whether the two differ only in their patch numbers, and that of `image` is higher.
fn is_newer_patch(image: &ImageRef, other: &ImageRef) -> bool {
    let Some((before, patch, after)) = image.patch() else {
        return false;
    };
    let Some((other_before, other_patch, other_after)) = other.patch() else {
        return false;
    };
    before == other_before && after == other_after && patch > other_patch
}
