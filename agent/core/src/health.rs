//! Container health, and the agent's own probes while a container starts.

use crate::container::ContainerId;
use common::TaskId;
use common::container::HealthCheck;
use std::fmt;
use std::time::Duration;

/// Default of Docker Engine 25, the first version with `start_interval`.
const START_INTERVAL_DEFAULT: Duration = Duration::from_secs(5);

/// Health of a running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// No health check: healthy while it runs.
    Unchecked,
    /// The health check has not passed yet.
    Starting(StartupHealth),
    Healthy,
    /// The health check failed as often as `retries` allows.
    Unhealthy {
        /// Last output of the health check.
        detail: String,
    },
}

/// Health check results before the first success.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartupHealth {
    /// Consecutive failures, without those in the start period.
    pub failures: u64,
    /// `retries`: this many failures make the container unhealthy.
    pub failures_max: u64,
    /// Last output of the health check; empty if there is none yet.
    pub output: String,
    pub startup_probes: StartupProbes,
}

/// Which program runs the frequent health checks while a container starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartupProbes {
    Engine,
    /// The engine waits one full `interval` before the first check, so the agent probes in between.
    Agent {
        interval: Duration,
    },
}

/// One health check by the agent. The runtime waits for `after`, runs the check in the container
/// and returns the result with the same number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub task: TaskId,
    pub id: ContainerId,
    pub number: u64,
    pub after: Duration,
}

impl StartupHealth {
    /// Returns how long to wait before each probe, or `None` if the engine checks often enough.
    ///
    /// The start period does not matter: it decides which failures count, and failures of the
    /// agent's probes never count. Without a configured `start_interval`, a healthy container is
    /// detected after 5 seconds, instead of after the engine's default interval of 30 seconds.
    pub fn probe_after(&self, check: Option<&HealthCheck>) -> Option<Duration> {
        let StartupProbes::Agent { interval } = self.startup_probes else {
            return None;
        };

        let configured = match check {
            Some(HealthCheck::Enabled(probe)) => probe.start_interval,
            Some(HealthCheck::Disabled) | None => None,
        };
        // As with every health check setting, zero means not configured.
        let after = match configured {
            None | Some(Duration::ZERO) => START_INTERVAL_DEFAULT,
            Some(start_interval) => start_interval,
        };

        if after >= interval {
            return None;
        }
        Some(after)
    }
}

/// Users see this text as the reason why a task is not running yet.
impl fmt::Display for StartupHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.failures {
            0 => f.write_str("health check: no success yet")?,
            failures => {
                let max = self.failures_max;
                write!(f, "health check: {failures} of {max} failures so far")?;
            }
        }

        if !self.output.is_empty() {
            write!(f, ": {}", self.output)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::container::Probe as Check;

    #[test]
    fn probe_interval() {
        let seconds = Duration::from_secs;
        let agent = |interval| StartupProbes::Agent {
            interval: seconds(interval),
        };
        let start_interval = |it: Duration| {
            Some(HealthCheck::Enabled(Check {
                start_interval: Some(it),
                ..Check::default()
            }))
        };
        let cases = [
            (StartupProbes::Engine, start_interval(seconds(1)), None),
            (agent(30), start_interval(seconds(1)), Some(seconds(1))),
            (agent(30), start_interval(seconds(30)), None),
            (agent(30), start_interval(Duration::ZERO), Some(seconds(5))),
            (agent(30), None, Some(seconds(5))),
            (
                agent(30),
                Some(HealthCheck::Enabled(Check::default())),
                Some(seconds(5)),
            ),
            (agent(5), None, None),
            (agent(2), None, None),
        ];
        for (startup_probes, check, expected) in cases {
            let startup = StartupHealth {
                failures: 0,
                failures_max: 3,
                output: String::new(),
                startup_probes,
            };
            assert_eq!(
                startup.probe_after(check.as_ref()),
                expected,
                "{startup:?} {check:?}"
            );
        }
    }

    #[test]
    fn startup_message() {
        let check = |failures, output: &str, expected: &str| {
            let output = output.to_owned();
            let startup_probes = StartupProbes::Engine;
            let startup = StartupHealth {
                failures,
                failures_max: 3,
                output,
                startup_probes,
            };
            assert_eq!(startup.to_string(), expected);
        };
        check(0, "", "health check: no success yet");
        check(0, "refused", "health check: no success yet: refused");
        check(2, "", "health check: 2 of 3 failures so far");
        check(
            2,
            "refused",
            "health check: 2 of 3 failures so far: refused",
        );
    }
}
