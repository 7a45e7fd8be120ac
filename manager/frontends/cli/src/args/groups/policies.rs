//! Restart, update and rollback policies.

use super::{set, set_option};
use crate::args::{choices::choice, headings, values::parse_ratio};
use clap::Args;
use common::formats::units::parse_duration;
use common::service::update::{FailureAction, Ratio, UpdateOrder, UpdatePolicy};
use common::service::{RestartCondition, TaskSpec};
use std::time::Duration;

#[derive(Debug, Args)]
#[command(next_help_heading = headings::RESTART_POLICY)]
pub(crate) struct RestartFlags {
    /// Which stopped tasks to restart: none, on-failure or any [default: any]
    #[arg(long, value_name = "CONDITION", value_parser = choice(RestartCondition::VALUES))]
    restart_condition: Option<RestartCondition>,
    /// Delay before each restart [default: none at first, then growing]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_delay: Option<Duration>,
    /// Maximum number of restarts; 0 means unlimited [default: 0]
    #[arg(long, value_name = "NUMBER")]
    restart_max_attempts: Option<u32>,
    /// Time window in which restarts count towards --restart-max-attempts, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_window: Option<Duration>,
    /// Never run a task and its replacement at the same time, even during a network failure. A node
    /// that loses contact with the managers stops the task within 10s [default: true for one
    /// replica that writes to shared storage, otherwise false]
    #[arg(long, value_name = "BOOL")]
    pub(super) at_most_one: Option<bool>,
}

impl RestartFlags {
    pub(super) fn apply(&self, task: &mut TaskSpec) {
        set(&mut task.at_most_one, &self.at_most_one);
        set(&mut task.restart.condition, &self.restart_condition);
        set_option(&mut task.restart.delay, &self.restart_delay);
        set(&mut task.restart.window, &self.restart_window);
        set_option(&mut task.restart.attempts_max, &self.restart_max_attempts);
    }
}

/// Defines the same flags for updates and for rollbacks.
#[rustfmt::skip] // It would put each part of an attribute on its own line.
macro_rules! policy_flags {
    (
        $name:ident, $heading:ident, $of:literal, $done:literal, $actions:literal, $parser:expr
    ) => {
        #[derive(Debug, Args)]
        #[command(next_help_heading = headings::$heading)]
        pub(crate) struct $name {
            #[arg(id = concat!($of, "-parallelism"), long = concat!($of, "-parallelism"))]
            #[arg(value_name = "NUMBER", help = concat!(
                "Number of tasks ", $done, " at the same time; 0 means all [default: 1]"
            ))]
            parallelism: Option<u32>,
            #[arg(help = concat!("Delay between task ", $of, "s [default: 0s]"))]
            #[arg(id = concat!($of, "-delay"), long = concat!($of, "-delay"))]
            #[arg(value_name = "DURATION", value_parser = parse_duration)]
            delay: Option<Duration>,
            #[arg(id = concat!($of, "-failure-action"), long = concat!($of, "-failure-action"))]
            #[arg(value_name = "ACTION", value_parser = $parser, help = concat!(
                "What to do if too many new tasks fail: ", $actions, " [default: pause]"
            ))]
            on_failure: Option<FailureAction>,
            /// How long to check each new task for failures [default: 5s]
            #[arg(id = concat!($of, "-monitor"), long = concat!($of, "-monitor"))]
            #[arg(value_name = "DURATION", value_parser = parse_duration)]
            monitor: Option<Duration>,
            /// Fraction of new tasks that may fail, such as 0.2 for 20%
            #[arg(id = concat!($of, "-max-failure-ratio"), long = concat!($of, "-max-failure-ratio"))]
            #[arg(value_name = "RATIO", value_parser = parse_ratio)]
            failure_ratio_max: Option<Ratio>,
            /// stop-first (stop the old task, then start the new one) or start-first [default:
            /// stop-first]
            #[arg(id = concat!($of, "-order"), long = concat!($of, "-order"))]
            #[arg(value_name = "ORDER", value_parser = choice(UpdateOrder::VALUES))]
            order: Option<UpdateOrder>,
        }

        impl $name {
            pub(super) fn apply(&self, policy: &mut UpdatePolicy) {
                set(&mut policy.parallelism, &self.parallelism);
                set(&mut policy.delay, &self.delay);
                set(&mut policy.on_failure, &self.on_failure);
                set(&mut policy.monitor, &self.monitor);
                set(&mut policy.failure_ratio_max, &self.failure_ratio_max);
                set(&mut policy.order, &self.order);
            }
        }
    };
}

policy_flags! {
    UpdatePolicyFlags, UPDATE_POLICY, "update", "updated", "pause, continue or rollback",
    choice(FailureAction::VALUES)
}

// A failed rollback cannot be rolled back.
policy_flags! {
    RollbackPolicyFlags, ROLLBACK_POLICY, "rollback", "rolled back", "pause or continue",
    choice(&[("pause", FailureAction::Pause), ("continue", FailureAction::Continue)])
}
