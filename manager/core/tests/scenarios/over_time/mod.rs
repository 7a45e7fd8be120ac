//! Simulates autoscaling, schedules and alerts over hours or a year. The planner and the state are
//! real, and the agents obey at once.

mod alerts;
mod autoscaling;
mod schedules;
mod traffic;

/// The service of these scenarios.
const NAME: &str = "web";
