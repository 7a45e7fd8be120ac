//! `skep logs` and `service logs`. They reconnect if a manager fails.

mod merge;

use super::offline;
use super::short_names::{self, ShortNames};
use super::stack::{self, ProjectNameFlag};
use crate::args::format::Format;
use crate::args::moment::Moment;
use crate::error::CliError;
use crate::render::logs::{self, LineStyle, ShortPrefixes};
use crate::render::style;
use crate::terminal::out;
use clap::Args;
use client::{Client, LogLine, LogOptions, LogSource};
use common::TaskId;
use common::status::node::OfflineStatus;
use merge::Merger;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long `--follow` tries to reconnect.
const RESUME_LIMIT: Duration = Duration::from_secs(30);
const RESUME_RETRY: Duration = Duration::from_millis(500);
/// Maximum number of tasks whose position is kept. The task with the oldest line is dropped first,
/// since it has most likely stopped.
const POSITIONS_MAX: usize = 4_096;

#[derive(Debug, Default, Args)]
pub(super) struct LogFlags {
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print from the end of each task's log, or `all`. A number leaves out the
    /// tasks that an update has replaced
    #[arg(long, short = 'n', value_name = "LINES", default_value = "all")]
    #[arg(allow_negative_numbers = true, value_parser = parse_tail)]
    tail: Tail,
    /// Only print lines since a time, such as 2026-03-01T12:00:00Z or 10m (10 minutes ago)
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// Only print lines before a time
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<Moment>,
    /// Print the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Print the lines without the names of their tasks
    #[arg(long, visible_alias = "no-log-prefix")]
    raw: bool,
    /// Output format: table (plain lines) or json (one object per line)
    #[arg(long, default_value = "table")]
    format: Format,
}

// The flags for the prefix of `docker service logs`.
#[derive(Debug, Default, Args)]
struct SwarmFlags {
    /// Omit task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Print the IDs of the node, service and task before each line
    #[arg(long)]
    details: bool,
    /// Print IDs instead of the names of services and nodes
    #[arg(long)]
    no_resolve: bool,
    /// Accepted for compatibility with Docker; skep never truncates IDs
    #[arg(long, hide = true)]
    no_trunc: bool,
}

/// How a line names its task.
enum Prefix<'a> {
    Short(ShortPrefixes),
    Swarm(&'a SwarmFlags),
}

#[derive(Debug, Args)]
pub(super) struct Logs {
    #[command(flatten)]
    flags: LogFlags,
    /// Only print this run of a scheduled job; `skep cron ls JOB` lists the numbers
    #[arg(long, value_name = "NUMBER")]
    run: Option<u32>,
    /// Do not use colors
    #[arg(long)]
    no_color: bool,
    #[command(flatten)]
    project: ProjectNameFlag,
    /// A service, SERVICE.NUMBER (such as web.2), or a task ID [default: all services of the stack]
    #[arg(value_name = "SERVICE|TASK")]
    targets: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct ServiceLogs {
    #[command(flatten)]
    flags: LogFlags,
    #[command(flatten)]
    swarm: SwarmFlags,
    /// Name or ID of a service, SERVICE.NUMBER (such as web.2), or a task ID
    #[arg(value_name = "SERVICE|TASK", required = true)]
    targets: Vec<String>,
}

/// The number of last lines to print. `None` means all lines.
#[derive(Debug, Clone, Copy, Default)]
struct Tail(Option<u32>);

#[derive(Debug, thiserror::Error)]
#[error("expected a number of lines or `all`")]
struct BadTail;

impl LogFlags {
    /// Returns those that `docker logs` has too.
    fn for_docker(&self) -> Vec<String> {
        let now = runtime::clock::wall();

        let mut flags = vec![
            format!("--follow={}", self.follow),
            format!("--timestamps={}", self.timestamps),
        ];
        flags.extend(self.tail.0.map(|it| format!("--tail={it}")));
        flags.extend(self.since.map(|it| format!("--since={}", it.seconds(now))));
        flags.extend(self.until.map(|it| format!("--until={}", it.seconds(now))));
        flags
    }
}

fn parse_tail(text: &str) -> Result<Tail, BadTail> {
    if text == "all" {
        return Ok(Tail(None));
    }

    let lines = text.parse().map_err(|_| BadTail)?;
    Ok(Tail(Some(lines)))
}

pub(super) async fn run(client: &Client, given: Logs) -> Result<(), CliError> {
    let Logs {
        flags,
        run,
        no_color,
        project,
        targets,
    } = given;

    let client = &project.select(client);
    if no_color {
        style::enable(false);
    }

    if let Some(number) = run {
        let [job] = &targets[..] else {
            return Err(CliError::usage("--run needs the name of one scheduled job"));
        };
        let tasks = tasks_of_run(client, job, number).await?;
        return print(client, tasks, &flags).await;
    }
    if targets.is_empty() {
        return print_default_stack(client, &flags).await;
    }
    if let Some(own) = offline_tasks(client, &targets, &flags).await {
        return offline::print_logs(&own, &flags.for_docker()).await;
    }

    let names = ShortNames::load(client).await?;
    let mut expanded = Vec::new();
    for target in &targets {
        let full = names.expand(target)?;
        if names.is_only_stack(&full) {
            return Err(CliError::Usage(format!(
                "{target} is a stack, not a service. To see its logs: skep logs -p {target}"
            )));
        }
        expanded.push(full);
    }
    print(client, expanded, &flags).await
}

pub(super) async fn run_for_services(client: &Client, given: ServiceLogs) -> Result<(), CliError> {
    if let Some(own) = offline_tasks(client, &given.targets, &given.flags).await {
        return offline::print_logs(&own, &given.flags.for_docker()).await;
    }

    let targets = short_names::expand_all(client, &given.targets).await?;
    print_with(client, targets, &given.flags, Prefix::Swarm(&given.swarm)).await
}

async fn print_default_stack(client: &Client, flags: &LogFlags) -> Result<(), CliError> {
    let name = stack::default_stack(client)?;
    if let Some(own) = offline_tasks(client, &[name.to_string()], flags).await {
        return offline::print_logs(&own, &flags.for_docker()).await;
    }

    let services = client.stack_services(&name).await?;
    let names = services.iter().map(|it| it.service.spec.name.to_string());
    print(client, names.collect(), flags).await
}

/// Returns the tasks on this node if it has no leader. `docker logs` can print them, but no JSON.
async fn offline_tasks(
    client: &Client,
    names: &[String],
    flags: &LogFlags,
) -> Option<OfflineStatus> {
    match flags.format {
        Format::Table => offline::tasks(client, names).await,
        Format::Json => None,
    }
}

/// Returns the IDs of the tasks of one run of a scheduled job.
async fn tasks_of_run(client: &Client, job: &str, number: u32) -> Result<Vec<String>, CliError> {
    let job = short_names::expand(client, job).await?;
    let schedule = client.service(&job).await?.value.service.schedule;

    let mut tasks = client.tasks(std::slice::from_ref(&job)).await?.value;
    tasks.retain(|it| schedule.run_of(it.created) == Some(number));
    if tasks.is_empty() {
        return Err(CliError::Failed(format!(
            "{job} has no such run, or no task of it (see `skep cron ls {job}`)"
        )));
    }

    Ok(tasks.iter().map(|it| it.id.to_string()).collect())
}

/// Prints the log until it ends. With `--follow`, continues if a manager fails.
pub(super) async fn print(
    client: &Client,
    targets: Vec<String>,
    given: &LogFlags,
) -> Result<(), CliError> {
    let stack = stack::project_name(client).ok().flatten();
    let prefixes = ShortPrefixes::new(stack, &targets);
    print_with(client, targets, given, Prefix::Short(prefixes)).await
}

async fn print_with(
    client: &Client,
    targets: Vec<String>,
    given: &LogFlags,
    prefix: Prefix<'_>,
) -> Result<(), CliError> {
    let (short_prefixes, swarm) = match prefix {
        Prefix::Short(prefixes) => (Some(prefixes), &SwarmFlags::default()),
        Prefix::Swarm(flags) => (None, flags),
    };

    let now = runtime::clock::wall();
    let seconds = |moment: Option<Moment>| moment.map(|it| it.seconds(now));
    let mut options = LogOptions {
        follow: given.follow,
        tail: given.tail.0,
        since_seconds: seconds(given.since),
        until_seconds: seconds(given.until),
        resume_after: BTreeMap::new(),
    };

    let mut stream = LogStream {
        format: given.format,
        style: LineStyle {
            is_raw: given.raw,
            has_timestamps: given.timestamps,
            has_task_ids: !swarm.no_task_ids,
            has_details: swarm.details,
            has_names: !swarm.no_resolve,
        },
        short_prefixes,
        merger: Merger::new(given.follow),
        positions: BTreeMap::new(),
        last_response: None,
        is_disconnected: false,
        has_lines: false,
        has_missing_logs: false,
    };

    loop {
        let result = stream.read(client, &targets, &options).await;
        stream.flush()?;

        let Err(error) = result else {
            return stream.outcome();
        };
        if !options.follow || !stream.may_resume(&error) {
            return Err(error);
        }

        stream.warn_once(&error);
        tokio::time::sleep(RESUME_RETRY).await;
        options.resume_after.clone_from(&stream.positions);
    }
}

struct LogStream {
    format: Format,
    style: LineStyle,
    short_prefixes: Option<ShortPrefixes>,
    merger: Merger,
    /// The timestamp of the last line of each task.
    positions: BTreeMap<TaskId, String>,
    /// This is `None` before the first response.
    last_response: Option<Instant>,
    /// The connection is lost, and a warning was printed.
    is_disconnected: bool,
    /// A line of a task has arrived.
    has_lines: bool,
    /// A notice has said that the log of a task is not available.
    has_missing_logs: bool,
}

impl LogStream {
    async fn read(
        &mut self,
        client: &Client,
        targets: &[String],
        options: &LogOptions,
    ) -> Result<(), CliError> {
        let mut lines = client.logs(targets, options).await?;
        self.last_response = Some(Instant::now());
        self.is_disconnected = false;

        loop {
            // `None` means that the lines in the merger are due before the next one arrives.
            let received = match self.merger.due_at() {
                Some(due) if due <= Instant::now() => None,
                Some(due) => tokio::time::timeout_at(due, lines.next()).await.ok(),
                None => Some(lines.next().await),
            };
            let Some(received) = received else {
                self.flush()?;
                continue;
            };

            self.last_response = Some(Instant::now());
            let Some(line) = received? else {
                return Ok(());
            };

            match line.source {
                LogSource::Stdout | LogSource::Stderr => self.has_lines = true,
                LogSource::Notice => self.has_missing_logs = true,
            }
            if options.follow && !line.timestamp.is_empty() {
                self.save_position(line.task, line.timestamp.clone());
            }
            self.merger.add(line, Instant::now());
        }
    }

    /// Fails if a script would take a missing log for an empty one.
    fn outcome(&self) -> Result<(), CliError> {
        if self.has_missing_logs && !self.has_lines {
            return Err(CliError::failed(
                "a log is not available, and no other one has lines (see `skep node ls`)",
            ));
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), CliError> {
        for line in self.merger.take() {
            self.show(&line)?;
        }
        Ok(())
    }

    fn save_position(&mut self, task: TaskId, timestamp: String) {
        self.positions.insert(task, timestamp);

        if self.positions.len() > POSITIONS_MAX
            && let Some((&oldest, _)) = self.positions.iter().min_by_key(|(_, it)| it.as_str())
        {
            self.positions.remove(&oldest);
        }
    }

    fn show(&mut self, line: &LogLine) -> Result<(), CliError> {
        match (self.format, line.source) {
            (Format::Json, _) => return out::write(logs::object(line)),
            (Format::Table, LogSource::Stdout) => out::write(self.render(line))?,
            (Format::Table, LogSource::Stderr) => out::to_stderr(&self.render(line)),
            (Format::Table, LogSource::Notice) => out::warning(&logs::notice(line)),
        }
        Ok(())
    }

    fn render(&mut self, line: &LogLine) -> Vec<u8> {
        let prefix = self.short_prefixes.as_mut().map(|it| it.of(line));
        logs::line(line, self.style, prefix)
    }

    fn warn_once(&mut self, error: &CliError) {
        if !self.is_disconnected {
            self.is_disconnected = true;
            out::warning(&format!("{error}; connecting to another manager"));
        }
    }

    /// Resumes only after connection errors, only if the stream had started, and only for a limited
    /// time.
    fn may_resume(&self, error: &CliError) -> bool {
        error.is_lost_connection()
            && self
                .last_response
                .is_some_and(|it| it.elapsed() < RESUME_LIMIT)
    }
}
