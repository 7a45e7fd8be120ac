//! `skep cron …`: jobs with a schedule.

use super::progress::POLL_INTERVAL;
use super::service::{find, find_one};
use super::service_logs::{self, LogFlags};
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::convert_all;
use clap::Subcommand;
use common::service::schedule::RunState;
use common::status::TaskView;
use proto::v1;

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

pub(super) async fn run(target: &Target, command: CronCommand) -> Result<(), CliError> {
    match command {
        CronCommand::Ls { format } => {
            let (found, now) = find(target, v1::ListServicesRequest::default()).await?;
            out::write(
                render::schedule::jobs(found.iter().map(|it| &it.service), now).render(&format)?,
            )
        }
        CronCommand::History { format, job } => {
            let (found, now) = find_one(target, job.clone()).await?;
            let schedule = found.service.spec.schedule.as_ref();
            let schedule = schedule.ok_or_else(|| failed(format!("{job} has no schedule")))?;
            out::write(
                render::schedule::runs(schedule, &found.service.schedule, now).render(&format)?,
            )
        }
        CronCommand::Run { detach, job } => {
            let request = v1::ServiceName {
                service: job.clone(),
            };
            let number = warn_if_stale(target.control().await?.run_job(request).await?).run;
            out::line(&format!("{job}: run {number}"))?;
            if detach {
                Ok(())
            } else {
                wait(target, &job, number).await
            }
        }
        CronCommand::Pause { job } => {
            let request = v1::ServiceName {
                service: job.clone(),
            };
            warn_if_stale(target.control().await?.pause_schedule(request).await?);
            out::line(&job)
        }
        CronCommand::Resume { job } => {
            let request = v1::ServiceName {
                service: job.clone(),
            };
            warn_if_stale(target.control().await?.resume_schedule(request).await?);
            out::line(&job)
        }
        CronCommand::Logs { run, flags, job } => {
            service_logs::print(target, tasks_of_run(target, job, run).await?, &flags).await
        }
    }
}

fn failed(text: String) -> CliError {
    CliError::Failed(text + " (see `skep cron ls`)")
}

async fn wait(target: &Target, job: &str, number: u32) -> Result<(), CliError> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let runs = find_one(target, job.to_owned())
            .await?
            .0
            .service
            .schedule
            .runs;
        let run = runs.iter().find(|it| it.number == number);
        let run = run.ok_or_else(|| failed(format!("run {number} is no longer listed")))?;
        match run.state {
            RunState::Queued | RunState::Running => {}
            RunState::Succeeded => return out::line("succeeded"),
            state @ (RunState::Failed
            | RunState::Stopped
            | RunState::Skipped
            | RunState::Missed) => {
                let text = format!("{state}: {} (see `skep cron logs {job}`)", run.detail);
                return Err(CliError::Failed(text));
            }
        }
    }
}

async fn tasks_of_run(
    target: &Target,
    job: String,
    number: Option<u32>,
) -> Result<Vec<String>, CliError> {
    let schedule = find_one(target, job.clone()).await?.0.service.schedule;
    let request = v1::ListTasksRequest {
        services: vec![job.clone()],
        ..Default::default()
    };
    let tasks = warn_if_stale(target.control().await?.list_tasks(request).await?).tasks;
    let number = number.or(schedule.current_run().map(|it| it.number));
    let mut tasks: Vec<TaskView> = convert_all(tasks)?;
    tasks.retain(|it| number.is_some() && schedule.run_of(it.created) == number);
    if tasks.is_empty() {
        let text =
            format!("{job} has no such run, or no task of it (see `skep cron history {job}`)");
        return Err(CliError::Failed(text));
    }
    Ok(tasks.iter().map(|it| it.id.to_string()).collect())
}
