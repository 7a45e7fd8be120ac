//! `skep cron …`: jobs with a schedule.

use super::service_logs::{self, LogFlags};
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::schedule;
use crate::terminal::out;
use clap::Subcommand;
use client::{Client, POLL_INTERVAL};
use common::service::schedule::RunState;

#[derive(Debug, Subcommand)]
pub(super) enum CronCommand {
    /// List scheduled jobs, with their next and last run
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// List the runs of a job, including skipped and missed ones
    History {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// Name of a scheduled job
        job: String,
    },
    /// Run a job now, and wait for the result
    Run {
        /// Do not wait for the result
        #[arg(long, short)]
        detach: bool,
        /// Name of a scheduled job
        job: String,
    },
    /// Pause the schedule of a job
    Pause {
        /// Name of a scheduled job
        job: String,
    },
    /// Resume the schedule of a job
    #[command(alias = "unpause")]
    Resume {
        /// Name of a scheduled job
        job: String,
    },
    /// Print the log of a run
    Logs {
        /// Number of the run, as listed by `skep cron history` [default: the last one]
        #[arg(long, value_name = "NUMBER")]
        run: Option<u32>,
        #[command(flatten)]
        flags: LogFlags,
        /// Name of a scheduled job
        job: String,
    },
}

pub(super) async fn run(client: &Client, mut command: CronCommand) -> Result<(), CliError> {
    match &mut command {
        CronCommand::Ls { .. } => {}
        CronCommand::History { job, .. }
        | CronCommand::Run { job, .. }
        | CronCommand::Pause { job }
        | CronCommand::Resume { job }
        | CronCommand::Logs { job, .. } => *job = super::short_names::expand(client, job).await?,
    }

    match command {
        CronCommand::Ls { format } => {
            let found = client.services().await?;
            let services = found.value.iter().map(|it| &it.service);
            out::write(schedule::jobs(services, found.now).render(&format)?)
        }
        CronCommand::History { format, job } => history(client, &job, &format).await,
        CronCommand::Run { detach, job } => {
            let number = client.run_job(&job).await?;
            out::line(&format!("{job}: run {number}"))?;

            if detach {
                return Ok(());
            }
            wait(client, &job, number).await
        }
        CronCommand::Pause { job } => {
            client.pause_schedule(&job).await?;
            out::line(&job)
        }
        CronCommand::Resume { job } => {
            client.resume_schedule(&job).await?;
            out::line(&job)
        }
        CronCommand::Logs { run, flags, job } => {
            let tasks = tasks_of_run(client, &job, run).await?;
            service_logs::print(client, tasks, &flags).await
        }
    }
}

async fn history(client: &Client, job: &str, format: &ListFormat) -> Result<(), CliError> {
    let found = client.service(job).await?;
    let service = &found.value.service;
    let Some(schedule) = &service.spec.schedule else {
        return Err(CliError::Failed(format!(
            "{job} has no schedule (see `skep cron ls`)"
        )));
    };

    out::write(schedule::runs(schedule, &service.schedule, found.now).render(format)?)
}

/// Waits until a run has ended, and fails unless it has succeeded.
async fn wait(client: &Client, job: &str, number: u32) -> Result<(), CliError> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;

        let runs = client.service(job).await?.value.service.schedule.runs;
        let Some(run) = runs.iter().find(|it| it.number == number) else {
            return Err(CliError::Failed(format!(
                "run {number} is no longer listed (see `skep cron ls`)"
            )));
        };

        match run.state {
            RunState::Queued | RunState::Running => {}
            RunState::Succeeded => return out::line("succeeded"),
            RunState::Failed | RunState::Stopped | RunState::Skipped | RunState::Missed => {
                let text = format!("{}: {} (see `skep cron logs {job}`)", run.state, run.detail);
                return Err(CliError::Failed(text));
            }
        }
    }
}

/// Returns the IDs of the tasks of a run. Without a number, it is the current run.
async fn tasks_of_run(
    client: &Client,
    job: &str,
    number: Option<u32>,
) -> Result<Vec<String>, CliError> {
    let schedule = client.service(job).await?.value.service.schedule;
    let number = number.or(schedule.current_run().map(|it| it.number));

    let mut tasks = client.tasks(&[job.to_owned()]).await?.value;
    tasks.retain(|it| number.is_some() && schedule.run_of(it.created) == number);
    if tasks.is_empty() {
        return Err(CliError::Failed(format!(
            "{job} has no such run, or no task of it (see `skep cron history {job}`)"
        )));
    }

    Ok(tasks.iter().map(|it| it.id.to_string()).collect())
}
