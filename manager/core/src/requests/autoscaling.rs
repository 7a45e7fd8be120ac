//! Requests about autoscaling, and how it affects other requests that set the number of replicas.

use super::{Answer, conflict};
use crate::state::autoscaling::AutoscalingChange;
use crate::state::change::Change;
use crate::state::{State, lookup};
use common::service::{Mode, Service, ServiceSpec};

pub fn resume(state: &State, given: &str) -> Answer<Change> {
    let service = lookup::service(state, given)?;
    if service.spec.autoscale.is_none() {
        let name = &service.spec.name;
        return conflict(format!(
            "{name} has no autoscaling: add it with `skep service update --scale-max 6 \
             --scale-cpu 60% {name}`"
        ));
    }

    Ok(Change::Autoscaling {
        service: service.id,
        change: AutoscalingChange::Resume,
    })
}

/// Pauses autoscaling if it is active, so that the number of replicas that a user sets stays.
pub(super) fn pause(service: &Service) -> Option<Change> {
    let is_active = service.spec.autoscale.is_some() && !service.autoscaling.is_paused;
    is_active.then_some(Change::Autoscaling {
        service: service.id,
        change: AutoscalingChange::Pause,
    })
}

/// Brings the number of replicas within the limits of autoscaling.
pub(super) fn limit_replicas(spec: &mut ServiceSpec) {
    if let Some(limits) = &spec.autoscale
        && let Mode::Replicated { replicas } = &mut spec.mode
    {
        // `clamp` would panic if a user gives a minimum above the maximum.
        *replicas = (*replicas).max(limits.min).min(limits.max);
    }
}

/// Keeps the current number of replicas, so that a deployment does not undo autoscaling.
pub(super) fn keep_replicas(current: &ServiceSpec, new: &mut ServiceSpec) {
    if new.autoscale.is_some() && new.mode.is_same_kind(current.mode) {
        new.mode = current.mode;
    }
}
