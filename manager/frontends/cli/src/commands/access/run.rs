//! `skep run`: creates a job with one task, and attaches to its container.

use super::find::list_tasks;
use super::terminal::{self, Streams, TerminalFlags};
use crate::args::one_off::OneOffFlags;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::access::Process;
use client::{Client, Risks};
use common::command::Command;
use common::image::ResolveImage;
use common::status::TaskView;
use common::task::{Failure, TaskState};
use common::{ServiceId, TaskId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const POLL_PERIOD: Duration = Duration::from_millis(50);
/// The command reports what it waits for at most this often.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// How long the task may be without a node. Pulls may take longer.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(next_display_order = None)]
pub(crate) struct Run {
    #[command(flatten)]
    terminal: TerminalFlags,
    /// Remove the job and its container when the command exits
    #[arg(long)]
    rm: bool,
    /// Accepted for Docker Compose's scripts. The command starts no other service anyway
    #[arg(long, hide = true)]
    no_deps: bool,
    #[command(flatten)]
    flags: OneOffFlags,
}

pub(super) async fn run(client: &Client, given: Run) -> Result<(), CliError> {
    let streams = given.terminal.streams()?;
    let job = create(client, &given, streams).await?;

    let opened = tokio::select! {
        opened = open(client, job) => opened,
        _ = tokio::signal::ctrl_c() => Err(CliError::failed("the container was not started")),
    };
    let is_started = opened.is_ok();
    let result = match opened {
        Ok(process) => terminal::attach(process, streams).await,
        Err(error) => Err(error),
    };

    if given.rm || !is_started {
        remove(client, job).await;
    }
    result
}

async fn create(client: &Client, given: &Run, streams: Streams) -> Result<ServiceId, CliError> {
    let like = match given.flags.service() {
        Some(name) => {
            let name = crate::commands::short_names::expand(client, name).await?;
            let found = client.service(&name).await;
            let service = found
                .map_err(|it| with_advice(it.into(), &name))?
                .value
                .service;
            Some(service.spec.task_for_job(&service.image_volumes))
        }
        None => None,
    };

    let mut spec = given.flags.spec(like.as_ref(), runtime::clock::seed())?;
    let container = &mut Arc::make_mut(&mut spec.task).container;
    container.stdin_open = streams.has_input;
    container.tty = streams.has_tty;

    // The job gets the same version of the image as the service's tasks.
    let resolve = if like.is_some() {
        ResolveImage::Never
    } else {
        ResolveImage::Always
    };

    // No confirmation is needed: the command shows why its task waits, and Ctrl-C removes the job.
    Ok(client
        .create_service(&spec, resolve, Risks::AcceptAll)
        .await?)
}

fn with_advice(error: CliError, name: &str) -> CliError {
    if !error.is_not_found() {
        return error;
    }

    CliError::Failed(format!(
        "{error}\n  If it's in your Compose file, deploy it first: skep up {name}\n  If it's an \
         image: skep run --image {name}"
    ))
}

/// A failure is only a warning, because the command exits with the code of its process.
async fn remove(client: &Client, job: ServiceId) {
    let services = vec![job.to_string()];
    let command = Command::RemoveServices { services };

    if let Err(error) = client.silent().execute(&command, Risks::Refuse).await {
        out::warning(&format!("run `skep service rm {job}` later: {error}"));
    }
}

async fn open(client: &Client, job: ServiceId) -> Result<Process, CliError> {
    let task = wait_for_container(client, job).await?;
    Ok(client.attach(task).await?)
}

/// The node creates the container, and then waits for this command.
async fn wait_for_container(client: &Client, job: ServiceId) -> Result<TaskId, CliError> {
    let started = Instant::now();
    let mut printed = String::new();
    let mut printed_at = started;

    loop {
        // The polls become rarer during the first second.
        let pause = started.elapsed().min(PROGRESS_PERIOD) / 4;
        tokio::time::sleep(pause.max(POLL_PERIOD)).await;

        let tasks = list_tasks(client, &[job.to_string()]).await?;
        let Some(task) = tasks.first() else { continue };
        if task.state == TaskState::Starting {
            return Ok(task.id);
        }
        if let Some(reason) = failure(task, tasks.get(1), started.elapsed()) {
            return Err(CliError::failed(reason));
        }

        if task.remark != printed && printed_at.elapsed() > PROGRESS_PERIOD {
            printed.clone_from(&task.remark);
            printed_at = Instant::now();
            out::note(&task.summary());
        }
    }
}

/// Returns why the job will not start. `previous` is the task that `task` has replaced.
fn failure<'a>(
    task: &'a TaskView,
    previous: Option<&'a TaskView>,
    waited: Duration,
) -> Option<&'a str> {
    // All nodes have tried to get the image, and the previous task has the registry's reason.
    if task.lacks_image
        && let Some(rejected) = previous
    {
        return Some(&rejected.remark);
    }

    let is_retried = task.failure.as_ref().is_some_and(Failure::is_missing_image);
    let has_failed = task.state.is_terminal() && !is_retried;
    let is_unplaceable = task.node.is_none() && waited > PLACEMENT_LIMIT;
    if has_failed || is_unplaceable {
        return Some(&task.remark);
    }
    None
}
