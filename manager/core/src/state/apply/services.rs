//! Applies changes to services: specs, the history of previous specs, and updates.

use crate::state::image_volumes::volumes_of_earlier_image;
use crate::state::outcome::{Conflict, Event, Outcome};
use crate::state::{REPLICAS_MAX, State};
use crate::state::{autoscaling, primaries, schedule};
use common::service::update::{Update, UpdateFailure, UpdateState};
use common::service::{PreviousVersion, Service, ServicePhase, ServiceSpec};
use common::{ServiceId, Stamp, Version};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Number of previous specs that are kept for rollbacks.
const HISTORY_MAX: usize = 10;

impl State {
    pub(super) fn create_service(&mut self, id: ServiceId, spec: &ServiceSpec) -> Outcome {
        if self.service(id).is_some() {
            return Err(Conflict::IdTaken(id.to_string()));
        }
        if self.service_named(spec.name.as_str()).is_some() {
            return Err(Conflict::NameTaken {
                kind: "service",
                name: spec.name.clone(),
            });
        }

        let spec = self.prepare_spec(spec)?;
        let mut service = Service::new(id, spec, self.version(), self.clock());
        service.image_volumes = self.image_volumes_of(&service.spec.name);
        self.allocate_endpoint(&mut service)?;
        self.put_service(Arc::new(service));
        self.record_volumes_of_service(id);
        Ok(Event::ServiceChanged(id))
    }

    /// Attaches the spec to the ingress network if necessary. Fails if a config or network was
    /// removed after the request was checked.
    fn prepare_spec(&mut self, spec: &ServiceSpec) -> Result<ServiceSpec, Conflict> {
        let count = spec.mode.slot_count();
        if count > REPLICAS_MAX {
            return Err(Conflict::TooManyReplicas(count));
        }

        let spec = self.with_ingress(spec)?;
        self.check_config_refs(&spec)?;
        self.check_networks(&spec)?;
        Ok(spec)
    }

    /// Returns a copy to change. With `base`, it fails if the service has another version by now.
    pub(crate) fn active_service(
        &self,
        id: ServiceId,
        base: Option<Version>,
    ) -> Result<Service, Conflict> {
        let service = self
            .service(id)
            .filter(|it| it.phase == ServicePhase::Active);
        let service = service.ok_or_else(|| Conflict::not_found("service", id))?;
        if base.is_some_and(|base| base != service.version) {
            return Err(Conflict::Outdated);
        }
        Ok((**service).clone())
    }

    pub(crate) fn set_service_spec(
        &mut self,
        id: ServiceId,
        base: Version,
        spec: &ServiceSpec,
    ) -> Outcome {
        let mut service = self.active_service(id, Some(base))?;
        if spec.name != service.spec.name {
            return Err(Conflict::ServiceRenamed);
        }

        let spec = self.prepare_spec(spec)?;
        let base = base_of_update(&service);
        let stamp = self.clock();

        // A job is not updated slot by slot: it starts again with the new spec.
        let is_job = spec.mode.is_job();
        let state = if is_job {
            UpdateState::Completed
        } else {
            UpdateState::Updating
        };
        let update = Update {
            state,
            started: stamp,
            since: stamp,
            base,
            trouble: None,
        };

        let has_failed = service
            .update
            .as_ref()
            .is_some_and(|it| it.state.is_paused());
        if spec.mode == service.spec.mode {
            resume(&mut service, stamp);
        }
        self.replace_spec(service, spec, update, has_failed)
    }

    pub(super) fn roll_back_service(
        &mut self,
        id: ServiceId,
        from: u32,
        to: u32,
        trouble: Option<UpdateFailure>,
    ) -> Outcome {
        let service = self.active_service(id, None)?;
        if service.number != from {
            return Err(Conflict::Outdated);
        }
        let Some(previous) = service.history.iter().find(|it| it.number == to) else {
            return Err(Conflict::SpecNotStored { number: to });
        };

        let mut spec = ServiceSpec::clone(&previous.spec);
        spec.keep_protection(&service.spec);
        spec.keep_scale(&service.spec);
        let spec = self.prepare_spec(&spec)?;

        let is_job = spec.mode.is_job();
        let state = if is_job {
            UpdateState::RolledBack
        } else {
            UpdateState::RollingBack
        };
        let update = Update {
            state,
            started: self.clock(),
            since: self.clock(),
            base: None,
            trouble,
        };

        let is_incomplete = |it: &Update| it.state.is_paused() || it.state == UpdateState::Updating;
        let has_failed = service.update.as_ref().is_some_and(is_incomplete);
        self.replace_spec(service, spec, update, has_failed)
    }

    /// Makes `spec` the current spec. `has_failed` says whether the update to the old one failed.
    fn replace_spec(
        &mut self,
        mut service: Service,
        spec: ServiceSpec,
        update: Update,
        has_failed: bool,
    ) -> Outcome {
        let is_scaled_only = service.spec.equals_except_mode(&spec);
        let is_new_template = service.spec.task != spec.task;
        let restored_volumes = volumes_of_earlier_image(&service, &spec);

        let old = std::mem::replace(&mut service.spec, spec);
        schedule::adapt_to_spec(&mut service, &old);
        autoscaling::adapt_to_spec(&mut service, &old);

        let version = self.version();
        let stamp = self.clock();
        if !is_scaled_only {
            add_to_history(&mut service, old, has_failed);
            service.number += 1;
            service.renewed = stamp;
        }
        if let Some(volumes) = restored_volumes {
            self.restore_image_volumes(&mut service, volumes);
        }
        // A rollback after a failure ends the failed update, even if the task template is the same.
        if is_new_template || update.trouble.is_some() {
            service.update = Some(update);
        }
        if is_new_template {
            service.template = version;
        }
        self.trim_history(&mut service);

        service.version = version;
        service.updated = stamp;
        self.allocate_endpoint(&mut service)?;
        let id = service.id;
        self.replace_service(service);
        self.record_volumes_of_service(id);
        Ok(Event::ServiceChanged(id))
    }

    /// Keeps the last [`HISTORY_MAX`] versions, and the newest version of each older template from
    /// which existing tasks were created.
    fn trim_history(&self, service: &mut Service) {
        let surplus = service.history.len().saturating_sub(HISTORY_MAX);
        if surplus == 0 {
            return;
        }

        let mut used: BTreeSet<Version> = self.tasks_of(service.id).map(|it| it.template).collect();
        used.remove(&service.template);
        let last = service.history.split_off(surplus);
        used.retain(|template| last.iter().all(|it| it.template != *template));

        let older = std::mem::take(&mut service.history).into_iter().rev();
        let mut kept: Vec<PreviousVersion> = older.filter(|it| used.remove(&it.template)).collect();
        kept.reverse();
        kept.extend(last);
        service.history = kept;
    }

    /// Sets the update state decided by the planner. Refused if a newer update has replaced it.
    pub(super) fn set_update_state(
        &mut self,
        id: ServiceId,
        number: u32,
        state: UpdateState,
        trouble: Option<&UpdateFailure>,
    ) -> Outcome {
        let mut service = self.active_service(id, None)?;
        if service.number != number {
            return Err(Conflict::Outdated);
        }
        let update = service.update.as_mut().ok_or(Conflict::Outdated)?;

        update.state = state;
        update.since = self.clock();
        // A rollback keeps the failure that has caused it.
        if trouble.is_some() || state == UpdateState::Updating {
            update.trouble = trouble.cloned();
        }

        self.put_service(Arc::new(service));
        Ok(Event::ServiceChanged(id))
    }

    /// This does not raise the service's version, so a deployment can start and update it at once.
    pub(super) fn set_stopped(&mut self, id: ServiceId, is_stopped: bool) -> Outcome {
        let mut service = self.active_service(id, None)?;
        let now = self.clock();

        if is_stopped {
            service.rebalancing.failed_move = None;
            schedule::stop(&mut service.schedule, now);
        } else {
            service.stop.started_at = now.at;
        }
        service.stop.is_stopped = is_stopped;

        self.put_service(Arc::new(service));
        Ok(Event::ServiceChanged(id))
    }

    pub(super) fn remove_service(&mut self, id: ServiceId, base: Version) -> Outcome {
        let mut service = self.active_service(id, Some(base))?;
        service.phase = ServicePhase::Removing;
        service.updated = self.clock();
        let stack = service.spec.stack.clone();
        self.put_service(Arc::new(service));

        if let Some(stack) = stack {
            self.forget_removed_stack(&stack);
        }
        Ok(Event::ServiceChanged(id))
    }

    pub(super) fn drop_service(&mut self, id: ServiceId) -> Outcome {
        let service = self
            .service(id)
            .ok_or_else(|| Conflict::not_found("service", id))?;
        if service.phase == ServicePhase::Active {
            return Err(Conflict::Outdated);
        }
        if self.tasks_of(id).next().is_some() {
            return Err(Conflict::ServiceHasTasks);
        }

        let service = Arc::clone(service);
        if primaries::has_sources(&service, &service.spec.task) {
            self.remember_excluded_volumes();
        }
        self.unindex_addresses(id);
        self.tables.services.remove(&id);
        self.record_dropped_service(&service.spec);
        Ok(Event::ServiceChanged(id))
    }
}

/// Keeps the spec that the service has had until now, under the service's current number.
fn add_to_history(service: &mut Service, old: ServiceSpec, has_failed: bool) {
    // Specs with the same task template belong to the same update, and fail together.
    for previous in &mut service.history {
        if previous.template == service.template {
            previous.has_failed |= has_failed;
        }
    }

    service.history.push(PreviousVersion {
        number: service.number,
        template: service.template,
        since: service.renewed,
        spec: Arc::new(old),
        has_failed,
        author: std::mem::take(&mut service.author),
        image_volumes: service.image_volumes.clone(),
    });
}

/// Resumes a paused update when the user updates the service again, as in Docker. Earlier failures
/// no longer count. Scaling does not resume an update.
fn resume(service: &mut Service, stamp: Stamp) {
    if let Some(Update { state, base, .. }) = service.update
        && state.is_paused()
    {
        let state = state.resumed();
        service.update = Some(Update {
            state,
            started: stamp,
            since: stamp,
            base,
            trouble: None,
        });
    }
}

/// The version to which the next update rolls back if it fails: the current version, or the base of
/// the current update if that has not completed.
fn base_of_update(service: &Service) -> Option<u32> {
    match service.update.as_ref().map(|it| (it.state, it.base)) {
        Some((UpdateState::Updating | UpdateState::Paused, base)) => base,
        // The rollback failed, too: there is no version that is known to work.
        Some((UpdateState::RollbackPaused, _)) => None,
        Some((UpdateState::Completed | UpdateState::RollingBack | UpdateState::RolledBack, _))
        | None => Some(service.number),
    }
}
