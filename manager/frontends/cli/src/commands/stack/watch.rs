//! `skep stack watch` and `skep stack cancel`, and the wait after `deploy` and `rollback`.
//!
//! The cluster carries out a deployment. So ending the wait changes nothing, and any client can
//! begin another one.

use super::outcome;
use crate::commands::service_logs::{self, LogFlags};
use crate::commands::waiting::{self, WaitFlags, WaitTarget};
use crate::commands::why;
use crate::error::CliError;
use crate::terminal::out;
use crate::terminal::progress::{Screen, Verbosity};
use client::stack::Deployment;
use client::{Client, Watch, Watched};
use common::Name;
use common::command::{Command, Risks};
use std::time::Instant;

pub(super) async fn watch(
    client: &Client,
    stack: &Name,
    flags: &WaitFlags,
) -> Result<(), CliError> {
    let started = Instant::now();
    let deployment = client.deployment(stack).await?;

    // A stopped stack needs no task, so it would count as converged. Its first step still runs.
    if !deployment.is_takeover()
        && client::stack::is_stopped(&client.stack_services(stack).await?)
        && !deployment.has_work_while_stopped()
    {
        return Err(CliError::Failed(format!(
            "stack {stack} is stopped: `skep stack start {stack}` starts it"
        )));
    }

    follow(client, stack, &deployment, flags).await?;
    outcome::report(client, stack, |_| true, started, flags.verbosity()).await
}

pub(super) async fn skip_restore_point(client: &Client, stack: &Name) -> Result<(), CliError> {
    let command = Command::SkipRestorePoint {
        stack: stack.clone(),
    };
    client.execute(&command, Risks::Refuse).await?;
    out::line(&format!(
        "The upgrade of {stack} goes on without a snapshot"
    ))
}

pub(super) async fn cancel(client: &Client, stack: &Name) -> Result<(), CliError> {
    let deployment = client.cancel_deployment(stack).await?;
    if deployment.is_takeover() {
        return out::line(&format!(
            "Cancelled the takeover: `skep stack watch {stack}` waits until Docker Compose has it"
        ));
    }

    out::line(&format!(
        "Cancelled the deployment of {stack}: no task was replaced"
    ))?;
    for job in deployment.jobs() {
        out::warning(&format!(
            "{job} has already started, and keeps running: `skep service logs {job}` shows \
             what it has done, and `skep service rm {job}` stops it"
        ));
    }
    Ok(())
}

/// Shows the progress of a deployment until it is complete. Only that is a success: after Ctrl-C,
/// a script must not go on as if the new version ran.
pub(super) async fn follow(
    client: &Client,
    stack: &Name,
    deployment: &Deployment,
    flags: &WaitFlags,
) -> Result<(), CliError> {
    let mut follower = Follower {
        client,
        stack,
        verbosity: flags.verbosity(),
        can_cancel: deployment.is_takeover(),
        failure: None,
        screen: None,
        watch: None,
    };

    let end = tokio::select! {
        result = follower.follow(deployment) => End::Finished(result),
        () = tokio::time::sleep(flags.limit()) => End::TimedOut,
        Ok(()) = tokio::signal::ctrl_c() => End::Interrupted,
    };
    follower.close_screen();

    // The deployment has ended already, so it must not be described as continuing.
    if let Some(failure) = follower.failure.take() {
        return Err(failure);
    }

    match end {
        End::Finished(result) => result,
        End::TimedOut => {
            follower.explain().await;
            let pending = follower.watch.as_ref().map_or("", Watch::pending);
            Err(CliError::Failed(format!(
                "timed out; the deployment continues in the background: {pending} ({})",
                follower.advice()
            )))
        }
        End::Interrupted => Err(CliError::Interrupted(format!(
            "interrupted; the deployment continues in the background ({})",
            follower.advice()
        ))),
    }
}

/// Why a wait has ended.
enum End {
    Finished(Result<(), CliError>),
    TimedOut,
    Interrupted,
}

/// Keeps how far the wait has come, for the message after a timeout or Ctrl-C.
struct Follower<'a> {
    client: &'a Client,
    stack: &'a Name,
    verbosity: Verbosity,
    can_cancel: bool,
    /// The error of a step, while its cause is printed.
    failure: Option<CliError>,
    screen: Option<Screen>,
    watch: Option<Watch>,
}

impl Follower<'_> {
    async fn follow(&mut self, deployment: &Deployment) -> Result<(), CliError> {
        let is_verbose = self.verbosity == Verbosity::Progress;

        if let Some(migration) = deployment.migration() {
            if is_verbose && !deployment.jobs().is_empty() {
                out::line(&format!("Running {}", deployment.jobs().join(", ")))?;
            }

            self.can_cancel = true;
            self.failure = self.follow_step(migration).await.err();
            self.can_cancel = false;

            if is_verbose || self.failure.is_some() {
                self.print_logs(deployment).await;
            }
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
        }

        if let Some(rollout) = deployment.rollout() {
            self.failure = self.follow_step(rollout).await.err();
            if self.failure.is_some() {
                self.explain().await;
            }
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
        }
        Ok(())
    }

    async fn follow_step(&mut self, watched: Watched) -> Result<(), CliError> {
        let watch = self.watch.insert(self.client.watch(watched.clone()));
        let screen = self.screen.insert(Screen::open(self.verbosity));
        let target = WaitTarget {
            what: format!("Stack {}", self.stack),
            stack: Some(self.stack.clone()),
            command: format!("skep stack watch {}", self.stack),
            watched,
        };

        let result = waiting::follow(watch, &target, screen).await;
        self.close_screen();
        result
    }

    async fn explain(&self) {
        if self.verbosity == Verbosity::Progress
            && let Some(watch) = &self.watch
        {
            why::explain(self.client, watch.services()).await;
        }
    }

    /// Prints the logs of the migrations. The result of the deployment does not depend on that.
    async fn print_logs(&self, watched: &Deployment) {
        // Jobs that had not started are gone after a failure, and all are after the rollout.
        let jobs = match self.client.deployment(self.stack).await {
            Ok(now) if now.is_same(watched) && !now.jobs().is_empty() => now.jobs(),
            Ok(_) | Err(_) => return,
        };

        if let Err(error) = service_logs::print(self.client, jobs, &LogFlags::default()).await {
            out::warning(&format!("cannot show the log of the migration: {error}"));
        }
    }

    fn close_screen(&mut self) {
        if let Some(screen) = self.screen.take() {
            screen.close();
        }
    }

    fn advice(&self) -> String {
        let stack = self.stack;
        let way_back = if self.can_cancel {
            format!("`skep stack cancel {stack}` cancels it")
        } else {
            format!("`skep stack rollback {stack}` undoes an update")
        };

        format!("`skep stack watch {stack}` shows it; {way_back}")
    }
}
