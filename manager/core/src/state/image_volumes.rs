//! The paths at which a service has the `VOLUME` of an image: see [`common::volume::anonymous`].

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::service::{Service, ServiceSpec};
use common::volume::anonymous::{self, ImageVolumes};
use common::volume::{Volume, VolumeName};
use common::{Name, TaskId};
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    /// The task is about to write to these volumes, so its node becomes their primary. An older
    /// task of its slot may run on another node, without them.
    pub(super) fn add_image_volumes(&mut self, task: TaskId, paths: &BTreeSet<String>) -> Outcome {
        let task = self.task(task).cloned().ok_or(Conflict::Outdated)?;
        let id = task.service;

        let mut service = self.active_service(id, None)?;
        for path in paths {
            let name = anonymous::name(service.spec.name.as_str(), path);

            // An update may have replaced the task's spec before its node has reported.
            let versions = service.history.iter_mut();
            let since_task = versions.filter(|it| it.template >= task.template);
            for volumes in since_task.map(|it| &mut it.image_volumes) {
                volumes.entry(path.clone()).or_insert_with(|| name.clone());
            }
            service.image_volumes.entry(path.clone()).or_insert(name);
        }
        self.replace_service(service);

        self.record_writer(&task);
        self.record_volumes_of_service(id);
        Ok(Event::ServiceChanged(id))
    }

    /// Returns those of the service with this name. If there is none, they are the anonymous
    /// volumes that it gets when it is created: from a removed service, or from a takeover.
    pub(crate) fn image_volumes_of(&self, name: &Name) -> ImageVolumes {
        if let Some(service) = self.service_named(name.as_str()) {
            return service.image_volumes.clone();
        }

        let of_service = |volume: &Arc<Volume>| {
            let target = anonymous_target(volume, name)?;
            Some((target.to_owned(), volume.name.to_string()))
        };
        self.volumes().filter_map(of_service).collect()
    }

    /// Drops the mounts that later images have added. Their volumes stay on the node, but no longer
    /// belong to the service, or they would pin it and hold back its restores.
    pub(super) fn restore_image_volumes(&mut self, service: &mut Service, restored: ImageVolumes) {
        let undone = std::mem::replace(&mut service.image_volumes, restored);

        for (path, name) in undone {
            if !service.image_volumes.contains_key(&path)
                && let Some(volume) = self.volume_mut(&VolumeName::new(name))
            {
                volume.owners.remove(&service.spec.name);
            }
        }
    }

    /// Makes it the anonymous volume that a new service of this name has at `target`.
    pub(super) fn adopt_volume(&mut self, adopted: &VolumeName, service: &Name, target: &str) {
        for volume in self.tables.volumes.values_mut() {
            if volume.name == *adopted {
                let owners = &mut Arc::make_mut(volume).owners;
                owners.insert(service.clone(), target.to_owned());
            } else if anonymous_target(volume, service) == Some(target) {
                Arc::make_mut(volume).owners.remove(service);
            }
        }
    }
}

/// Returns the volumes that the service last had with the image of `new`, if `new` goes back to it.
/// The image decides, so that a rollback of the service, of its stack and of a commit are alike.
pub(super) fn volumes_of_earlier_image(
    service: &Service,
    new: &ServiceSpec,
) -> Option<ImageVolumes> {
    let has_image = |spec: &ServiceSpec| spec.task.container.image == new.task.container.image;
    if has_image(&service.spec) {
        return None;
    }

    let earlier = service.history.iter().rfind(|it| has_image(&it.spec))?;
    Some(earlier.image_volumes.clone())
}

/// Returns the path at which the service has had this volume, if it was an anonymous one.
fn anonymous_target<'a>(volume: &'a Volume, service: &Name) -> Option<&'a str> {
    let target = volume.owners.get(service)?;
    let name = volume.name.as_str();

    let is_anonymous =
        anonymous::is_anonymous(name) || name == anonymous::name(service.as_str(), target);
    is_anonymous.then_some(target)
}
