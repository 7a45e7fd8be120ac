//! Applies the changes of automatic updates. Only a new image raises the service's version, so the
//! other changes do not conflict with users' updates.

use super::State;
use super::outcome::{Conflict, Event, Outcome};
use common::image::ImageRef;
use common::service::image_updates::FailedChecks;
use common::service::{Service, ServiceSpec};
use common::{ServiceId, WallTime};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageUpdateChange {
    /// Sets the time at which the leader looks for a newer image next.
    PlanCheck { next: Option<WallTime> },
    /// The leader has looked for a newer image.
    EndCheck { failure: Option<String> },
    /// A user has built or pushed an image with the service's tag. `None` means that it is the one
    /// that the service runs.
    SetBuiltImage { image: Option<ImageRef> },
    /// Starts an update, unless the spec no longer has this number.
    UpdateImage { number: u32, image: ImageRef },
}

impl State {
    pub(super) fn change_image_updates(
        &mut self,
        id: ServiceId,
        change: &ImageUpdateChange,
    ) -> Outcome {
        let mut service = self.active_service(id, None)?;

        match change {
            ImageUpdateChange::PlanCheck { next } => service.image_updates.next_check = *next,
            ImageUpdateChange::EndCheck { failure } => {
                let failed = &mut service.image_updates.failed_checks;
                let count = failed.as_ref().map_or(0, |it| it.count).saturating_add(1);
                *failed = failure.clone().map(|reason| FailedChecks { count, reason });
            }
            ImageUpdateChange::SetBuiltImage { image } => {
                service.image_updates.built_image.clone_from(image);
            }
            ImageUpdateChange::UpdateImage { number, image } => {
                if service.schedule.is_running() || service.number != *number {
                    return Err(Conflict::Outdated);
                }
                if let Some(stack) = &service.spec.stack
                    && !self.parts_of_new_point(stack).is_empty()
                {
                    return self.postpone_update(stack, &service, image);
                }
                return self.update_image(service, image);
            }
        }

        self.put_service(Arc::new(service));
        Ok(Event::ServiceChanged(id))
    }

    pub(super) fn update_image(&mut self, service: Service, image: &ImageRef) -> Outcome {
        let mut spec = service.spec;
        Arc::make_mut(&mut spec.task).container.image = image.clone();
        let event = self.set_service_spec(service.id, service.version, &spec)?;

        let mut updated = self.active_service(service.id, None)?;
        updated.image_updates.spec_number = Some(updated.number);
        self.put_service(Arc::new(updated));
        Ok(event)
    }
}

/// Forgets the check and the image that were planned with the `old` spec.
pub(super) fn adapt_to_spec(service: &mut Service, old: &ServiceSpec) {
    let spec = &service.spec;
    if spec.auto_update != old.auto_update {
        service.image_updates.next_check = None;
    }
    if spec.auto_update != old.auto_update || spec.task.container.image != old.task.container.image
    {
        service.image_updates.failed_checks = None;
    }
    if spec.auto_update.is_none() || spec.task.container.image != old.task.container.image {
        service.image_updates.built_image = None;
    }
}
