//! Applies the changes of autoscaling. They do not raise the service's version, so they do not
//! conflict with users' updates.

use super::outcome::{Conflict, Event, Outcome};
use super::{REPLICAS_MAX, State};
use common::ServiceId;
use common::service::{Mode, Service, ServiceSpec};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AutoscalingChange {
    /// Sets the number of replicas, unless it is no longer `from`.
    Scale {
        from: u32,
        to: u32,
        /// The number that the load needs, if the nodes have no room for more than `to`.
        wanted: Option<u32>,
        reason: String,
    },
    Pause,
    Resume,
}

impl State {
    pub(super) fn change_autoscaling(
        &mut self,
        id: ServiceId,
        change: &AutoscalingChange,
    ) -> Outcome {
        let mut service = self.active_service(id, None)?;

        match *change {
            AutoscalingChange::Scale {
                from, to, wanted, ..
            } => {
                let is_active = service.spec.autoscale.is_some() && !service.autoscaling.is_paused;
                let is_current = service.spec.mode == Mode::Replicated { replicas: from };
                let changes_something = from != to || service.autoscaling.replicas_wanted != wanted;
                if !is_active || !is_current || !changes_something || to > REPLICAS_MAX {
                    return Err(Conflict::Outdated);
                }

                service.spec.mode = Mode::Replicated { replicas: to };
                service.autoscaling.replicas_wanted = wanted;
                service.autoscaling.scaled_at = self.clock().at;
            }
            AutoscalingChange::Pause => {
                service.autoscaling.is_paused = true;
                service.autoscaling.replicas_wanted = None;
            }
            AutoscalingChange::Resume => resume(&mut service),
        }

        self.put_service(Arc::new(service));
        Ok(Event::ServiceChanged(id))
    }
}

/// Resumes autoscaling if its settings differ from those of the `old` spec.
pub(super) fn adapt_to_spec(service: &mut Service, old: &ServiceSpec) {
    if service.spec.autoscale != old.autoscale {
        resume(service);
    }
}

fn resume(service: &mut Service) {
    service.autoscaling.is_paused = false;
    service.autoscaling.replicas_wanted = None;
}
