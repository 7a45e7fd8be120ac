//! Automatic updates: which services are due, and whether they get the image that was found.

use crate::state::State;
use crate::state::image_updates::ImageUpdateChange;
use common::WallTime;
use common::image::ImageRef;
use common::service::Service;
use common::service::image_updates::Follow;
use std::sync::Arc;

/// Registries are asked for so many of the next patch numbers, because releases can be withdrawn.
const PATCHES_AHEAD: u32 = 2;

/// Returns the services that must look for a newer image now, or have no time planned for that yet.
/// Each comes with the change that sets its next time.
pub fn due(state: &State, now: WallTime) -> Vec<(Arc<Service>, ImageUpdateChange)> {
    let mut due = Vec::new();
    for service in state.active_services() {
        let Some(policy) = &service.spec.auto_update else {
            continue;
        };
        // A job is updated after its run.
        if service.schedule.is_running() {
            continue;
        }

        // A rollout that waits for its migration would bring the current image back.
        let deployment = service
            .spec
            .stack
            .as_ref()
            .and_then(|it| state.deployment(it));
        if deployment.is_some_and(|it| it.is_migrating()) {
            continue;
        }

        // The planned time also differs after the clock was set back.
        let next = policy.at.next(&policy.zone, now);
        if service.image_updates.next_check != next {
            due.push((Arc::clone(service), ImageUpdateChange::PlanCheck { next }));
        }
    }

    due
}

/// Returns whether the planned time has come and the service may be updated. It is left alone while
/// it changes, or waits for a user's decision.
pub fn may_update(service: &Service, now: WallTime) -> bool {
    let update = service.update.as_ref().map(|it| it.state);
    service.image_updates.next_check.is_some_and(|it| it <= now)
        && !service.stop.is_stopped
        && !update.is_some_and(|it| it.is_under_way() || it.is_paused())
}

/// Returns the tags with the next patch numbers, the highest first.
pub fn next_patches(service: &Service, tag: &ImageRef) -> Vec<ImageRef> {
    let follows = service
        .spec
        .auto_update
        .as_ref()
        .is_some_and(|it| it.follow == Follow::Patch);
    if !follows {
        return Vec::new();
    }
    let Some((before, patch, after)) = tag.patch() else {
        return Vec::new();
    };

    let patches = (1..=PATCHES_AHEAD)
        .rev()
        .filter_map(|it| patch.checked_add(it));
    patches
        .filter_map(|it| format!("{before}{it}{after}").parse().ok())
        .collect()
}

pub fn is_newer(service: &Service, found: &ImageRef) -> bool {
    found.digest().is_some() && found.digest() != service.spec.task.container.image.digest()
}

/// Returns whether the service had this version before, and a failure or a user has taken it back.
pub fn was_rejected(service: &Service, found: &ImageRef) -> bool {
    service
        .history
        .iter()
        .any(|it| it.spec.task.container.image.digest() == found.digest())
}

pub fn update(service: &Service, image: ImageRef) -> Option<ImageUpdateChange> {
    let is_wanted = is_newer(service, &image) && !was_rejected(service, &image);
    is_wanted.then_some(ImageUpdateChange::UpdateImage {
        number: service.number,
        image,
    })
}
