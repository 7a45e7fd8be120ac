//! Requests about autoscaling, rebalancing and schedules.

use super::{Answer, conflict};
use crate::state::automation::AutomationChange;
use crate::state::change::Change;
use crate::state::{State, lookup};
use common::automation::{Follow, Overlap};
use common::service::{Mode, STACK_IMAGE_LABEL, Service, ServiceSpec};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    ResumeScaling,
    Run,
    PauseSchedule,
    ResumeSchedule,
    Rebalance,
}

pub fn act(state: &State, given: &str, action: Action) -> Answer<Change> {
    let service = lookup::service(state, given)?;
    let ServiceSpec {
        name,
        autoscale,
        schedule,
        ..
    } = &service.spec;
    let change = match (action, schedule) {
        (Action::ResumeScaling, _) if autoscale.is_none() => {
            return conflict(format!(
                "{name} has no autoscaling: add it with `skep service update --scale-max 6 \
                 --scale-cpu 60% {name}`"
            ));
        }
        (Action::ResumeScaling, _) => AutomationChange::HoldScaling(false),
        (Action::Rebalance, _) => AutomationChange::RequestRebalance(true),
        (_, None) => return conflict(format!("{name} has no schedule (see `skep cron ls`)")),
        (Action::Run, Some(it))
            if it.overlap == Overlap::Skip && service.automation.is_running() =>
        {
            return conflict(format!(
                "{name} is still running (see `skep cron logs -f {name}`)"
            ));
        }
        (Action::Run, _) => AutomationChange::RunNow,
        (Action::PauseSchedule, _) => AutomationChange::PauseSchedule(true),
        (Action::ResumeSchedule, _) => AutomationChange::PauseSchedule(false),
    };
    Ok(Change::Automate {
        service: service.id,
        change,
    })
}

/// The number of replicas that a user sets stays until the user resumes autoscaling.
pub(super) fn hold_scaling(service: &Service) -> Option<Change> {
    let is_active = service.spec.autoscale.is_some() && !service.automation.is_scaling_held;
    let change = AutomationChange::HoldScaling(true);
    is_active.then_some(Change::Automate {
        service: service.id,
        change,
    })
}

pub(super) fn limit_replicas(spec: &mut ServiceSpec) {
    if let (Mode::Replicated { replicas }, Some(limits)) = (&mut spec.mode, &spec.autoscale) {
        *replicas = limits.max.min(limits.min.max(*replicas));
    }
}

/// A deployment does not undo autoscaling.
pub(super) fn keep_replicas(current: &ServiceSpec, new: &mut ServiceSpec) {
    if new.autoscale.is_some() && new.mode.is_same_kind(current.mode) {
        new.mode = current.mode;
    }
}

/// A deployment does not undo a newer patch version, unless the file names another image now.
pub(super) fn keep_patch(state: &State, new: &mut ServiceSpec) {
    let Some(current) = state.service_named(new.name.as_str()).map(|it| &it.spec) else {
        return;
    };
    let follows = new
        .auto_update
        .as_ref()
        .is_some_and(|it| it.follow == Follow::Patch);
    let is_same_file = current.labels.get(STACK_IMAGE_LABEL) == new.labels.get(STACK_IMAGE_LABEL);
    let image = &current.task.container.image;
    let patches = image.patch().zip(new.task.container.image.patch());
    let is_newer = patches.is_some_and(|(it, old)| (it.0, it.2) == (old.0, old.2) && it.1 > old.1);
    if follows && is_same_file && is_newer {
        Arc::make_mut(&mut new.task).container.image = image.clone();
    }
}
