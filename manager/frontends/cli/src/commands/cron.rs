//! `skep cron …`: jobs with a schedule.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::schedule;
use crate::terminal::out;
use clap::Subcommand;
use client::{Client, POLL_INTERVAL};
use common::command::{Command, Risks};
use common::service::schedule::RunState;

#[derive(Debug, Subcommand)]
pub(super) enum CronCommand {
    /// List scheduled jobs, or the runs of one job
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// List the runs of this job, including skipped and missed ones
        job: Option<String>,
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
}

pub(super) async fn run(client: &Client, mut command: CronCommand) -> Result<(), CliError> {
    match &mut command {
        CronCommand::Ls { job: None, .. } => {}
        CronCommand::Ls { job: Some(job), .. }
        | CronCommand::Run { job, .. }
        | CronCommand::Pause { job }
        | CronCommand::Resume { job } => *job = super::short_names::expand(client, job).await?,
    }

    match command {
        CronCommand::Ls { format, job: None } => {
            let found = client.services().await?;
            let services = found.value.iter().map(|it| &it.service);
            out::write(schedule::jobs(services, found.now).render(&format)?)
        }
        CronCommand::Ls {
            format,
            job: Some(job),
        } => list_runs(client, &job, &format).await,
        CronCommand::Run { detach, job } => {
            let number = client.run_job(&job).await?;
            out::line(&format!("{job}: run {number}"))?;

            if detach {
                return Ok(());
            }
            wait(client, &job, number).await
        }
        CronCommand::Pause { job } => {
            let command = Command::PauseSchedule { job: job.clone() };
            client.execute(&command, Risks::Refuse).await?;
            out::line(&job)
        }
        CronCommand::Resume { job } => {
            let command = Command::ResumeSchedule { job: job.clone() };
            client.execute(&command, Risks::Refuse).await?;
            out::line(&job)
        }
    }
}

async fn list_runs(client: &Client, job: &str, format: &ListFormat) -> Result<(), CliError> {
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
                let mut text = format!("{}: {}", run.state, run.detail);
                if matches!(run.state, RunState::Failed | RunState::Stopped) {
                    text += &format!(" (see `skep logs --run {number} {job}`)");
                }
                return Err(CliError::Failed(text));
            }
        }
    }
}
