//! Health checks of the fake engine, which does not support start intervals.

use super::{FakeContainer, FakeEngine, State, full};
use agent_core::container::{ContainerEventKind, ContainerId, Phase};
use agent_core::health::{Health, StartupHealth, StartupProbes};
use common::container::{ContainerSpec, HealthCheck};
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);

/// The health check of an image's containers, for the engine and for the agent's own probes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The output of the check if it fails. One failure makes a container unhealthy.
    pub failure: Option<String>,
    /// The engine's check interval. The first check runs after one interval.
    pub interval: Duration,
}

impl Default for Check {
    fn default() -> Check {
        Check {
            failure: None,
            interval: INTERVAL_DEFAULT,
        }
    }
}

impl FakeContainer {
    /// Called after the start of the container. Returns its initial health.
    pub(super) fn begin_checks(&mut self) -> Health {
        let Some(interval) = self.check_interval else {
            return Health::Unchecked;
        };
        self.next_check = Some(Instant::now() + interval);

        Health::Starting(StartupHealth {
            failures: 0,
            failures_max: 1,
            output: String::new(),
            startup_probes: StartupProbes::Agent { interval },
        })
    }
}

impl State {
    /// Returns the interval of the spec's check, or else of the image's.
    pub(super) fn check_interval(&self, spec: &ContainerSpec) -> Option<Duration> {
        let own = self.checks.get(spec.image.full()).map(|it| it.interval);
        match &spec.health {
            Some(HealthCheck::Disabled) => None,
            Some(HealthCheck::Enabled(probe)) => probe.interval.or(own).or(Some(INTERVAL_DEFAULT)),
            None => own,
        }
    }

    /// Returns the output of the check if it fails.
    fn check_failure(&self, container: &FakeContainer) -> Option<String> {
        self.checks.get(&container.image)?.failure.clone()
    }
}

impl FakeEngine {
    /// Only new containers get the interval, but the result applies to existing ones, too.
    pub fn set_check(&self, image: &str, check: Check) {
        self.change(|state| state.checks.insert(full(image), check));
    }

    pub(super) fn check(&self, id: &ContainerId) {
        let checked = self.update_container(id, |state| {
            let failure = state.check_failure(state.containers.get(id)?);
            let container = state.containers.get_mut(id)?;
            container.next_check = container.check_interval.map(|it| Instant::now() + it);
            let Phase::Running(health) = &mut container.phase else {
                return None;
            };

            let found = match failure {
                None => Health::Healthy,
                Some(detail) => Health::Unhealthy { detail },
            };
            if *health == found {
                return None;
            }
            *health = found.clone();
            Some(ContainerEventKind::Checked(found))
        });
        // This fails only if the container was removed in the meantime.
        drop(checked);
    }

    /// Returns the result of the agent's own probe. It does not change the container's health.
    pub(super) fn probe_health(&self, id: &ContainerId) -> Option<Health> {
        let state = self.state();
        let container = state.containers.get(id)?;
        let Phase::Running(health) = container.phase.clone() else {
            return None;
        };

        Some(match (health, state.check_failure(container)) {
            (Health::Starting(_), None) => Health::Healthy,
            (Health::Starting(startup), Some(output)) => {
                Health::Starting(StartupHealth { output, ..startup })
            }
            (health, _) => health,
        })
    }
}
