//! The loads of tasks and nodes, and which of them the agents measure for autoscaling.

use super::Malformed;
use super::field::{Field, same_messages};
use crate::v1;
use common::ServiceId;
use common::node::load::{Load, NodeLoad, ScalingMetrics};
use std::collections::BTreeMap;

same_messages! {
    "load": Load;
    "node_load": NodeLoad;
    "scaling_metrics": ScalingMetrics;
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
