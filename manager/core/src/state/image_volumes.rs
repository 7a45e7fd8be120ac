//! The paths at which a service has the `VOLUME` of an image: see [`common::volume::anonymous`].

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::TaskId;
use common::service::Service;
use common::volume::anonymous;
use std::collections::BTreeSet;

impl State {
    /// The task may write to these volumes already, so its node becomes their home. An older task
    /// of its slot may run on another node, without them.
    pub(super) fn add_image_volumes(&mut self, task: TaskId, paths: &BTreeSet<String>) -> Outcome {
        let task = self.task(task).cloned().ok_or(Conflict::Outdated)?;
        let id = task.service;

        let mut service = self.active_service(id, None)?;
        service.image_volumes.extend(paths.iter().cloned());
        self.replace_service(service);

        self.record_writer(&task);
        self.record_volumes_of_service(id);
        Ok(Event::ServiceChanged(id))
    }

    /// Gives a new service the anonymous volumes that a removed one of the same name has left.
    pub(super) fn add_former_image_volumes(&self, service: &mut Service) {
        let name = &service.spec.name;

        for volume in self.volumes() {
            if let Some(target) = volume.owners.get(name)
                && volume.name.as_str() == anonymous::name(name.as_str(), target)
            {
                service.image_volumes.insert(target.clone());
            }
        }
    }
}
