//! Waits until services have converged, and shows the progress. The managers determine both.

use crate::args::choices::parse_switch;
use crate::error::CliError;
use crate::render::progress::{Line, PrintedLines, drain_lines, lines};
use crate::target::Target;
use crate::terminal::out;
use crate::views::{WatchedService, convert_all};
use clap::{ArgAction, Args};
use common::formats::units::parse_duration;
use common::{ServiceId, status::Progress};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use proto::v1;
use std::{io::IsTerminal, time::Duration};
use tokio::time::Instant;
use tonic::{Code, Status};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long managers may be unavailable. The election of a new leader takes much less.
pub(super) const UNAVAILABLE_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verbosity {
    Quiet,
    Progress,
}

/// The service or stack to wait for.
#[derive(Debug)]
pub(super) struct WaitTarget {
    pub(super) what: String,
    /// A command that shows its tasks.
    pub(super) command: String,
    pub(super) request: v1::WatchRequest,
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

    /// Waits for a service, unless `--detach` is given. `reached`: the service after the command.
    /// `None` if the command only changed the replica count.
    pub(super) async fn wait(
        &self,
        target: &Target,
        service: ServiceId,
        reached: Option<v1::ServiceRevision>,
    ) -> Result<(), CliError> {
        if self.detach {
            return Ok(());
        }
        let watched = WaitTarget {
            what: format!("Service {service}"),
            command: format!("skep service ps {service}"),
            request: match reached {
                Some(reached) => v1::WatchRequest {
                    revisions: vec![reached],
                    ..Default::default()
                },
                None => v1::WatchRequest {
                    services: vec![service.to_string()],
                    only_replicas: true,
                    ..Default::default()
                },
            },
        };
        wait_until_converged(target, &watched, self.verbosity(), self.limit()).await
    }

    pub(super) fn limit(&self) -> Option<Duration> {
        Some(self.timeout).filter(|it| !it.is_zero())
    }
}

pub(super) async fn wait_until_converged(
    target: &Target,
    watched: &WaitTarget,
    verbosity: Verbosity,
    limit: Option<Duration>,
) -> Result<(), CliError> {
    let (mut screen, mut pending) = (Screen::open(verbosity), String::new());
    let result = tokio::select! {
        result = follow(target, watched, &mut screen, &mut pending) => result,
        () = tokio::time::sleep(limit.unwrap_or(Duration::MAX)) => Err(CliError::Failed(format!(
            "timed out; the deployment continues in the background: {pending} (see `{}`)",
            watched.command
        ))),
        interrupted = tokio::signal::ctrl_c() => match interrupted {
            Ok(()) => {
                screen.close();
                return out::line(&format!(
                    "Operation continuing in background.\n\
                     Use `{}` to check progress.",
                    watched.command
                ));
            }
            Err(error) => Err(CliError::Failed(format!("cannot handle signals: {error}"))),
        },
    };
    screen.close();
    if result.is_ok() && verbosity == Verbosity::Progress {
        out::line(&format!("verify: {} converged", watched.what))?;
    }
    result
}

/// Unlike other waits, this one cannot be detached, and Ctrl-C is a failure.
pub(super) async fn wait_for_jobs(
    target: &Target,
    jobs: &[String],
    flags: &WaitFlags,
) -> Result<(), CliError> {
    let watched = WaitTarget {
        what: jobs.join(", "),
        command: "skep why".to_owned(),
        request: v1::WatchRequest {
            services: jobs.to_vec(),
            ..Default::default()
        },
    };
    let (mut screen, mut pending) = (Screen::open(flags.verbosity()), String::new());
    let followed = follow(target, &watched, &mut screen, &mut pending);
    let result = tokio::time::timeout(flags.limit().unwrap_or(Duration::MAX), followed).await;
    screen.close();
    result.unwrap_or_else(|_| Err(CliError::Failed(format!("timed out: {pending}"))))
}

/// Shows the status until the services have converged or failed. Connects again if a manager fails.
async fn follow(
    target: &Target,
    watched: &WaitTarget,
    screen: &mut Screen,
    pending: &mut String,
) -> Result<(), CliError> {
    let mut unavailable_since = None;
    loop {
        let error = match read(target, watched, screen, pending, &mut unavailable_since).await {
            Ok(()) => return Ok(()),
            Err(CliError::Refused(status)) if status.code() == Code::NotFound => {
                let is_stack = watched.request.revisions.len() > 1;
                let part = if is_stack {
                    ", or one of its services,"
                } else {
                    ""
                };
                let text = format!("{}{part} was removed by another command", watched.what);
                return Err(CliError::Failed(format!("{text}: {}", status.message())));
            }
            Err(error) => error,
        };
        let since = *unavailable_since.get_or_insert_with(Instant::now);
        if !error.is_lost_connection() || since.elapsed() >= UNAVAILABLE_LIMIT {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read(
    target: &Target,
    watched: &WaitTarget,
    screen: &mut Screen,
    pending: &mut String,
    unavailable_since: &mut Option<Instant>,
) -> Result<(), CliError> {
    let mut control = target.control().await?;
    let mut responses = control.watch(watched.request.clone()).await?.into_inner();
    while let Some(response) = responses.message().await? {
        *unavailable_since = None;
        let services: Vec<WatchedService> = convert_all(response.services)?;
        let progress = Progress::try_from(response.progress.unwrap_or_default())?;
        match watched.request.drained_node {
            Some(_) => screen.show(&drain_lines(&services, &progress))?,
            None => screen.show(&lines(&services))?,
        }
        match progress {
            Progress::Converged => return Ok(()),
            Progress::Progressing { reason } => *pending = reason,
            Progress::Failed { reason, exit_code } => {
                return Err(CliError::of_job(reason, exit_code));
            }
        }
    }
    Err(CliError::from(Status::unavailable(
        "the manager has stopped",
    )))
}

enum Screen {
    Quiet,
    /// A terminal, where lines are redrawn in place.
    Terminal {
        drawing: MultiProgress,
        bars: Vec<ProgressBar>,
    },
    /// A file or a pipe, which gets only new messages.
    Lines(PrintedLines),
}

impl Screen {
    fn open(verbosity: Verbosity) -> Screen {
        match verbosity {
            Verbosity::Quiet => Screen::Quiet,
            Verbosity::Progress if std::io::stdout().is_terminal() => {
                let drawing = MultiProgress::with_draw_target(ProgressDrawTarget::stdout());
                Screen::Terminal {
                    drawing,
                    bars: Vec::new(),
                }
            }
            Verbosity::Progress => Screen::Lines(PrintedLines::default()),
        }
    }

    fn show(&mut self, lines: &[Line]) -> Result<(), CliError> {
        match self {
            Screen::Quiet => Ok(()),
            Screen::Lines(printed) => {
                out::write(printed.new_messages(lines, Instant::now().into_std()))
            }
            Screen::Terminal { drawing, bars } => {
                for bar in bars.drain(lines.len().min(bars.len())..) {
                    drawing.remove(&bar);
                }
                bars.resize_with(lines.len(), || {
                    let style = ProgressStyle::with_template("{wide_msg}");
                    let style = style.expect("the template is valid");
                    drawing.add(ProgressBar::no_length().with_style(style))
                });
                bars.iter()
                    .zip(lines)
                    .for_each(|(bar, line)| bar.set_message(line.to_string()));
                Ok(())
            }
        }
    }

    /// Leaves the last state of the lines on the terminal.
    fn close(&mut self) {
        match self {
            Screen::Terminal { bars, .. } => bars.drain(..).for_each(|it| it.abandon()),
            Screen::Quiet | Screen::Lines(_) => {}
        }
    }
}
