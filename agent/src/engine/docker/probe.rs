//! The agent's own health probes of starting containers, for engines without start intervals.

use super::health_checks::{self, Check, StartIntervals};
use agent_core::health::Health;
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use bollard::{Docker, container::LogOutput, errors::Error, models::ContainerInspectResponse};
use common::time::backoff;
use std::time::Duration;
use tokio::time::Instant;
use tokio_stream::StreamExt;

/// The engine also keeps this much output of its own checks.
const OUTPUT_BYTES_MAX: usize = 4_096;
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

enum CheckResult {
    Passed,
    Failed { output: String },
}

/// Runs the container's health check like the engine. A failure of this run is not counted: the
/// result has the engine's number of failures, and the output of this run.
pub(super) async fn probe(client: &Docker, id: &str) -> Result<Health, Error> {
    let inspected = health_checks::inspect(client, id).await?;
    let found = health_checks::health_of(&inspected, StartIntervals::of(client));
    let Health::Starting(mut startup) = found else {
        return Ok(found);
    };
    if !is_running(&inspected) {
        return Ok(Health::Starting(startup));
    }
    let Some(check) = health_checks::check_of(&inspected) else {
        return Ok(Health::Starting(startup));
    };

    match run(client, id, check).await? {
        CheckResult::Passed => Ok(Health::Healthy),
        CheckResult::Failed { output } => {
            startup.output = output;
            Ok(Health::Starting(startup))
        }
    }
}

fn is_running(inspected: &ContainerInspectResponse) -> bool {
    let state = inspected.state.as_ref();
    state.is_some_and(|it| it.running == Some(true) && it.paused != Some(true))
}

/// Also waits for a command that hangs: the API cannot kill it, and the next one would hang, too.
/// The engine's own checks continue meanwhile.
async fn run(client: &Docker, id: &str, check: Check) -> Result<CheckResult, Error> {
    let begin = Instant::now();
    let options = CreateExecOptions {
        cmd: Some(check.command),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        ..CreateExecOptions::default()
    };
    let exec = client.create_exec(id, options).await?;

    // Without options, bollard would send another request to look them up.
    let options = StartExecOptions::default();
    let output = match client.start_exec(&exec.id, Some(options)).await {
        Ok(StartExecResults::Attached { output, .. }) => collect(output).await?,
        Ok(StartExecResults::Detached) => String::new(),
        // For example, the image does not contain the command.
        Err(Error::DockerResponseServerError { message, .. }) => {
            let output = health_checks::failure_message(&message, None);
            return Ok(CheckResult::Failed { output });
        }
        Err(error) => return Err(error),
    };
    let exit_code = exit_code(client, &exec.id).await?;

    if begin.elapsed() > check.timeout {
        let output = format!("no answer within {} s", check.timeout.as_secs_f64());
        return Ok(CheckResult::Failed { output });
    }
    if exit_code == Some(0) {
        return Ok(CheckResult::Passed);
    }

    let output = health_checks::failure_message(&output, exit_code);
    Ok(CheckResult::Failed { output })
}

/// Waits until the command has exited. Its output may end earlier: a moment before the engine has
/// the exit code, or long before if the command closes its output.
pub(super) async fn exit_code(client: &Docker, exec: &str) -> Result<Option<i64>, Error> {
    let mut polls = 0_u32;
    loop {
        let inspected = client.inspect_exec(exec).await?;
        if inspected.running != Some(true) {
            return Ok(inspected.exit_code);
        }

        tokio::time::sleep(backoff::doubled(PAUSE_FIRST, PAUSE_MAX, polls)).await;
        polls = polls.saturating_add(1);
    }
}

/// Reads all of the output, but keeps only the beginning.
async fn collect(
    mut output: impl tokio_stream::Stream<Item = Result<LogOutput, Error>> + Unpin,
) -> Result<String, Error> {
    let mut kept = Vec::new();
    while let Some(piece) = output.next().await {
        let bytes = piece?.into_bytes();
        let room = OUTPUT_BYTES_MAX - kept.len();
        kept.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
    Ok(String::from_utf8_lossy_owned(kept))
}
