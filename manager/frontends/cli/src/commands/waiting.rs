//! Waits until services have converged, and shows the progress. The managers determine both.

use super::stack::project_name;
use super::why;
use crate::args::choices::parse_switch;
use crate::error::CliError;
use crate::render::progress::{drain_lines, lines, step_lines};
use crate::terminal::out;
use crate::terminal::progress::{Screen, Verbosity};
use clap::{ArgAction, Args};
use client::{Client, Watch, Watched};
use common::Name;
use common::formats::units::parse_duration;
use std::time::Duration;

/// A change to wait for, and how messages describe it.
#[derive(Debug)]
pub(super) struct WaitTarget {
    /// The service, stack or drain, such as `Stack shop`.
    pub(super) what: String,
    /// The stack within which services have short names.
    pub(super) stack: Option<Name>,
    /// A command that shows its tasks.
    pub(super) command: String,
    pub(super) watched: Watched,
}

// Flags of commands that wait until the cluster has converged.
#[derive(Debug, Args)]
pub(super) struct WaitFlags {
    /// Do not wait until the change is complete
    #[arg(long, short, value_name = "BOOL", action = ArgAction::Set, value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(
        default_value = "false",
        hide_default_value = true,
        overrides_with = "detach"
    )]
    pub(super) detach: bool,
    /// Do not show progress
    #[arg(long, short)]
    quiet: bool,
    /// Maximum time to wait (0 is unlimited); a timeout does not cancel the change
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = parse_duration)]
    timeout: Duration,
}

impl WaitFlags {
    pub(super) fn verbosity(&self) -> Verbosity {
        if self.quiet {
            Verbosity::Quiet
        } else {
            Verbosity::Progress
        }
    }

    /// Returns the longest time to wait.
    pub(super) fn limit(&self) -> Duration {
        if self.timeout.is_zero() {
            Duration::MAX
        } else {
            self.timeout
        }
    }

    /// Waits for a change of a service, unless `--detach` is given.
    pub(super) async fn wait_for_service(
        &self,
        client: &Client,
        service: &str,
        watched: Watched,
    ) -> Result<(), CliError> {
        let target = WaitTarget {
            what: format!("Service {service}"),
            stack: project_name(client).ok().flatten(),
            command: format!("skep service ps {service}"),
            watched,
        };
        self.wait(client, &target).await
    }

    /// Waits until the change is complete, unless `--detach` is given. Ctrl-C ends only the wait.
    pub(super) async fn wait(&self, client: &Client, target: &WaitTarget) -> Result<(), CliError> {
        if self.detach {
            return Ok(());
        }
        let command = &target.command;

        let mut screen = Screen::open(self.verbosity());
        let mut watch = client.watch(target.watched.clone());
        let end = tokio::select! {
            result = follow(&mut watch, target, &mut screen) => End::Finished(result),
            () = tokio::time::sleep(self.limit()) => End::TimedOut,
            result = tokio::signal::ctrl_c() => End::Interrupted(result),
        };
        screen.close();

        match end {
            End::Finished(Err(error)) if !self.quiet => {
                why::explain(client, watch.services()).await;
                Err(error)
            }
            End::Finished(result) => result,
            End::TimedOut => Err(CliError::Failed(format!(
                "timed out; the deployment continues in the background: {} (see `{command}`)",
                watch.pending()
            ))),
            End::Interrupted(Ok(())) => out::line(&format!(
                "Operation continuing in background.\n\
                 Use `{command}` to check progress."
            )),
            End::Interrupted(Err(error)) => {
                Err(CliError::Failed(format!("cannot handle signals: {error}")))
            }
        }
    }
}

/// Why a wait has ended.
enum End {
    Finished(Result<(), CliError>),
    TimedOut,
    Interrupted(std::io::Result<()>),
}

/// Shows the status until the services have converged or failed.
pub(super) async fn follow(
    watch: &mut Watch,
    target: &WaitTarget,
    screen: &mut Screen,
) -> Result<(), CliError> {
    while let Some(status) = watch
        .next()
        .await
        .map_err(|it| explain(it.into(), target))?
    {
        if target.watched.is_drain() {
            screen.show(&drain_lines(&status.services, &status.progress))?;
        } else if status.services.is_empty() {
            screen.show(&step_lines(&status.progress))?;
        } else {
            screen.show(&lines(&status.services, target.stack.as_ref()))?;
        }
    }
    Ok(())
}

/// The services existed when the wait began. So if one is not found, it was removed since.
fn explain(error: CliError, target: &WaitTarget) -> CliError {
    if !error.is_not_found() {
        return error;
    }

    let what = &target.what;
    let part = if target.watched.deploys_several_services() {
        ", or one of its services,"
    } else {
        ""
    };
    CliError::Failed(format!(
        "{what}{part} was removed by another command: {error}"
    ))
}
