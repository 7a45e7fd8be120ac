//! `skep run`: creates a job with one task, and attaches to its container.

use super::terminal::{self, TerminalFlags};
use super::{Operation, StreamTarget, TaskStream, list_tasks};
use crate::args::one_off::OneOffFlags;
use crate::commands::service;
use crate::error::CliError;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::Args;
use common::image::ResolveImage;
use common::task::{Failure, TaskState};
use common::{ServiceId, TaskId};
use proto::v1;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const POLL_PERIOD: Duration = Duration::from_millis(50);
/// The command reports what it waits for at most this often.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// For a task that has no node. Pulls may take longer.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(next_display_order = None)]
pub(crate) struct Run {
    #[command(flatten)]
    terminal: TerminalFlags,
    /// Remove the job and its container when the command exits
    #[arg(long)]
    rm: bool,
    #[command(flatten)]
    flags: OneOffFlags,
}

pub(super) async fn run(target: &Target, given: Run) -> Result<(), CliError> {
    given.terminal.check()?;
    let id = create(target, &given).await?.to_string();
    let stream = tokio::select! {
        stream = open(target, &id) => stream,
        _ = tokio::signal::ctrl_c() => Err(CliError::Failed("the container was not started".into())),
    };
    let is_started = stream.is_ok();
    let result = async { terminal::attach(stream?, given.terminal).await }.await;
    if given.rm || !is_started {
        let request = v1::RemoveServicesRequest {
            services: vec![id.clone()],
        };
        let removed =
            async { Ok::<_, CliError>(target.control().await?.remove_services(request).await?) };
        if let Err(error) = removed.await {
            out::warning(&format!("run `skep service rm {id}` later: {error}"));
        }
    }
    result
}

async fn create(target: &Target, given: &Run) -> Result<ServiceId, CliError> {
    let like = match &given.flags.like {
        Some(name) => Some(
            service::find_one(target, name.clone())
                .await?
                .0
                .service
                .spec
                .task,
        ),
        None => None,
    };
    let mut spec = given.flags.spec(like.as_deref(), runtime::clock::seed())?;
    let container = &mut Arc::make_mut(&mut spec.task).container;
    (container.stdin_open, container.tty) = (given.terminal.interactive, given.terminal.tty);
    // The same version as the service's tasks.
    let resolve = if like.is_some() {
        ResolveImage::Never
    } else {
        ResolveImage::Always
    };
    let request = v1::CreateServiceRequest {
        spec: Some(v1::ServiceSpec::from(&spec)),
        resolve_image: v1::ResolveImage::from(resolve).into(),
        // The command shows by itself why its task waits, and Ctrl-C removes the job.
        is_confirmed: true,
    };
    let answer = warn_if_stale(target.control().await?.create_service(request).await?);
    answer.warnings.iter().for_each(|it| out::warning(it));
    Ok(ServiceId(answer.id))
}

async fn open(target: &Target, service: &str) -> Result<TaskStream, CliError> {
    let task = StreamTarget::Task(wait_for_container(target, service).await?.0);
    TaskStream::open(target, task, Operation::Attach(v1::Empty {})).await
}

/// The node creates the container, and then waits for this command.
async fn wait_for_container(target: &Target, service: &str) -> Result<TaskId, CliError> {
    let started = Instant::now();
    let (mut printed, mut printed_at) = (String::new(), started);
    loop {
        tokio::time::sleep(POLL_PERIOD.max(started.elapsed().min(PROGRESS_PERIOD) / 4)).await;
        let tasks = list_tasks(target, Some(service)).await?;
        let Some(task) = tasks.first() else { continue };
        let is_retried = task.failure.as_ref().is_some_and(Failure::is_missing_image);
        // All nodes have tried to get the image.
        let failed_pull = tasks
            .get(1)
            .filter(|_| task.remark.contains("without the image"));
        if task.state == TaskState::Starting {
            return Ok(task.id);
        } else if let Some(rejected) = failed_pull.filter(|_| task.node.is_none()) {
            return Err(CliError::Failed(rejected.remark.clone()));
        } else if task.state.is_terminal() && !is_retried
            || task.node.is_none() && started.elapsed() > PLACEMENT_LIMIT
        {
            return Err(CliError::Failed(task.remark.clone()));
        } else if task.remark != printed && printed_at.elapsed() > PROGRESS_PERIOD {
            (printed, printed_at) = (task.remark.clone(), Instant::now());
            out::note(format!("{}: {printed}", task.summary()).trim_end_matches(": "));
        }
    }
}
