//! Converts health checks to Docker's API, and the health of containers back.

use super::error::shortened;
use agent_core::health::{Health, StartupHealth, StartupProbes};
use bollard::models::{
    ContainerInspectResponse, Health as DockerHealth, HealthConfig, HealthStatusEnum as Status,
    HealthcheckResult,
};
use bollard::{ClientVersion, Docker, errors::Error, query_parameters::InspectContainerOptions};
use common::container::{HealthCheck, ProbeCommand};
use std::time::Duration;

/// Docker Engine 25.
const API_VERSION_START_INTERVALS: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 44,
};
/// An inspection waits for a start of the container. The limit is shorter than that of other calls,
/// because the events of all containers wait for it.
const INSPECT_LIMIT: Duration = Duration::from_secs(60);
/// The engine's defaults for values that are missing or zero.
const RETRIES_DEFAULT: u64 = 3;
const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Whether the engine supports a shorter interval while a container starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StartIntervals {
    Supported,
    Unsupported,
}

impl StartIntervals {
    pub(super) fn of(client: &Docker) -> StartIntervals {
        if client.client_version() >= API_VERSION_START_INTERVALS {
            StartIntervals::Supported
        } else {
            StartIntervals::Unsupported
        }
    }
}

/// Converts the check of a new container. The engine takes missing values from the image's check.
pub(super) fn health_config(check: &HealthCheck, start_intervals: StartIntervals) -> HealthConfig {
    let probe = match check {
        HealthCheck::Disabled => {
            return HealthConfig {
                test: Some(vec!["NONE".to_owned()]),
                ..HealthConfig::default()
            };
        }
        HealthCheck::Enabled(probe) => probe,
    };

    let test = probe.test.as_ref().map(|test| match test {
        ProbeCommand::Exec(arguments) => {
            let mut test = vec!["CMD".to_owned()];
            test.extend_from_slice(arguments);
            test
        }
        ProbeCommand::Shell(line) => vec!["CMD-SHELL".to_owned(), line.clone()],
    });

    HealthConfig {
        test,
        interval: probe.interval.map(nanoseconds),
        timeout: probe.timeout.map(nanoseconds),
        retries: probe
            .retries
            .map(|it| i64::try_from(it).unwrap_or(i64::MAX)),
        start_period: probe.start_period.map(nanoseconds),
        start_interval: match start_intervals {
            StartIntervals::Supported => probe.start_interval.map(nanoseconds),
            StartIntervals::Unsupported => None,
        },
    }
}

/// Docker rejects durations below a millisecond, except zero, which means its default.
fn nanoseconds(duration: Duration) -> i64 {
    let least = if duration.is_zero() {
        Duration::ZERO
    } else {
        Duration::from_millis(1)
    };
    i64::try_from(duration.max(least).as_nanos()).unwrap_or(i64::MAX)
}

/// The effective health check of a container, from its image and its spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) command: Vec<String>,
    pub(super) timeout: Duration,
    interval: Duration,
    has_start_period: bool,
    retries: u64,
}

/// Returns `None` if the container has no health check, or if it is disabled.
pub(super) fn check_of(inspected: &ContainerInspectResponse) -> Option<Check> {
    let config = inspected.config.as_ref()?;
    let health = config.healthcheck.as_ref()?;
    let (kind, arguments) = health.test.as_deref()?.split_first()?;
    let command = match kind.as_str() {
        "CMD" => arguments.to_vec(),
        "CMD-SHELL" => {
            let shell = config.shell.clone().filter(|it| !it.is_empty());
            let shell = shell.unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
            shell.into_iter().chain(arguments.iter().cloned()).collect()
        }
        // The engine ignores all other kinds.
        _ => return None,
    };

    let positive = |it: Option<i64>| {
        it.and_then(|it| u64::try_from(it).ok())
            .filter(|it| *it > 0)
    };
    let duration = |it| positive(it).map(Duration::from_nanos);
    Some(Check {
        command,
        timeout: duration(health.timeout).unwrap_or(TIMEOUT_DEFAULT),
        interval: duration(health.interval).unwrap_or(INTERVAL_DEFAULT),
        has_start_period: positive(health.start_period).is_some(),
        retries: positive(health.retries).unwrap_or(RETRIES_DEFAULT),
    })
}

pub(super) fn health_of(
    inspected: &ContainerInspectResponse,
    start_intervals: StartIntervals,
) -> Health {
    let Some(check) = check_of(inspected) else {
        return Health::Unchecked;
    };

    let state = inspected.state.as_ref();
    let DockerHealth {
        status,
        failing_streak,
        log,
    } = state.and_then(|it| it.health.clone()).unwrap_or_default();
    let failures = failing_streak
        .and_then(|it| u64::try_from(it).ok())
        .unwrap_or(0);
    let last = log.as_ref().and_then(|it| it.last());

    match status {
        Some(Status::HEALTHY) => return Health::Healthy,
        Some(Status::UNHEALTHY) if failures >= check.retries => {
            return Health::Unhealthy {
                detail: last.map(failure_output).unwrap_or_default(),
            };
        }
        // The engine also reports a container as unhealthy while it is paused or stopping, without
        // running the check. In that case the last check counts.
        Some(Status::UNHEALTHY) if last.is_some_and(|it| it.exit_code == Some(0)) => {
            return Health::Healthy;
        }
        Some(Status::UNHEALTHY | Status::STARTING | Status::NONE | Status::EMPTY) | None => {}
    }

    let startup_probes = match start_intervals {
        // Without a start period, the engine waits a whole interval before the first check.
        StartIntervals::Supported if check.has_start_period => StartupProbes::Engine,
        StartIntervals::Supported | StartIntervals::Unsupported => StartupProbes::Agent {
            interval: check.interval,
        },
    };
    Health::Starting(StartupHealth {
        failures,
        failures_max: check.retries,
        output: last.map(failure_output).unwrap_or_default(),
        startup_probes,
    })
}

fn failure_output(result: &HealthcheckResult) -> String {
    let output = result.output.as_deref().unwrap_or_default();
    failure_message(output, result.exit_code)
}

/// Returns the last line of the output, because it usually contains the error. The lines before are
/// often progress meters and stack traces. Without output, returns the exit code.
pub(super) fn failure_message(output: &str, exit_code: Option<i64>) -> String {
    let mut lines = output.split(['\n', '\r']).rev().map(str::trim);
    let last = lines.find(|it| !it.is_empty()).unwrap_or_default();
    match exit_code {
        Some(code) if code != 0 && last.is_empty() => format!("exit code {code}"),
        Some(_) | None => shortened(&last.replace(char::is_control, " ")),
    }
}

/// Parses a status like `Up 3 seconds (health: starting)`, which has no details.
pub(super) fn health_from_status(status: &str) -> Health {
    let ends_with = |text: &str| status.ends_with(text);
    if ends_with("(healthy)") {
        Health::Healthy
    } else if ends_with("(unhealthy)") {
        Health::Unhealthy {
            detail: String::new(),
        }
    } else if ends_with("(health: starting)") || ends_with("(Paused)") {
        // For a paused container, a list does not show whether it has a check.
        unknown()
    } else {
        Health::Unchecked
    }
}

/// The health before the container is inspected: it must not count as healthy yet.
pub(super) fn unknown() -> Health {
    Health::Starting(StartupHealth {
        failures: 0,
        failures_max: RETRIES_DEFAULT,
        output: String::new(),
        startup_probes: StartupProbes::Engine,
    })
}

/// Returns `None` if the engine cannot inspect the container. For example, it was removed in the
/// meantime, which an event reports.
pub(super) fn if_possible<T>(inspected: Result<T, Error>) -> Result<Option<T>, Error> {
    match inspected {
        Err(Error::DockerResponseServerError { .. } | Error::JsonDataError { .. }) => Ok(None),
        inspected => inspected.map(Some),
    }
}

pub(super) async fn inspect_health(client: &Docker, id: &str) -> Result<Health, Error> {
    let inspected = inspect(client, id).await?;
    Ok(health_of(&inspected, StartIntervals::of(client)))
}

pub(super) async fn inspect(client: &Docker, id: &str) -> Result<ContainerInspectResponse, Error> {
    let inspected = client.inspect_container(id, None::<InspectContainerOptions>);
    match tokio::time::timeout(INSPECT_LIMIT, inspected).await {
        Ok(response) => response,
        Err(_) => Err(Error::RequestTimeoutError),
    }
}

#[cfg(test)]
mod tests;
