//! The loads of tasks and nodes, and which of them the agents measure for autoscaling.

use super::Malformed;
use super::field::{Field, enums, same_messages};
use crate::{limits, v1};
use common::node::load::{HistoryPeriod, Load, NodeLoad, ScalingMetrics};
use common::node::overload::Overload;
use common::{ServiceId, TaskId};
use std::collections::BTreeMap;

same_messages! {
    "load": Load;
    "node_load": NodeLoad;
    "scaling_metrics": ScalingMetrics;
}

enums! {
    "period": v1::HistoryPeriod = HistoryPeriod { Hour Day }
}

impl From<v1::Overload> for Overload {
    fn from(wire: v1::Overload) -> Overload {
        let tasks = limits::list(wire.delayed_tasks);
        Overload {
            detail: limits::text(wire.detail),
            delayed_tasks: tasks.into_iter().map(TaskId).collect(),
        }
    }
}

impl From<&Overload> for v1::Overload {
    fn from(overload: &Overload) -> v1::Overload {
        v1::Overload {
            detail: overload.detail.clone(),
            delayed_tasks: limits::list(overload.delayed_tasks.iter().map(|it| it.0)),
        }
    }
}

impl TryFrom<v1::ScaledServices> for BTreeMap<ServiceId, ScalingMetrics> {
    type Error = Malformed;

    fn try_from(wire: v1::ScaledServices) -> Result<Self, Malformed> {
        Field::read(wire.services, "scaled_services")
    }
}

impl From<&BTreeMap<ServiceId, ScalingMetrics>> for v1::ScaledServices {
    fn from(services: &BTreeMap<ServiceId, ScalingMetrics>) -> v1::ScaledServices {
        v1::ScaledServices {
            services: services.write(),
        }
    }
}
