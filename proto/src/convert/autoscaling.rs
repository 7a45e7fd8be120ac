//! The settings and the state of autoscaling.

use super::field::same_messages;
use common::service::autoscaling::{Autoscale, AutoscalingState};

same_messages! {
    "autoscale": Autoscale;
    default "autoscaling": AutoscalingState;
}
