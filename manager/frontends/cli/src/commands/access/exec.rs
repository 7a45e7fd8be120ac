//! `skep exec`.

use super::find::{TASK_HELP, find_task, find_tasks};
use super::terminal::{self, Streams, TerminalFlags};
use crate::args::process::ProcessFlags;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::{Client, access};
use common::status::TaskView;
use futures_util::{StreamExt as _, stream};

const TASKS_AT_ONCE: usize = 16;
/// A longer line is printed in parts.
const LINE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Args)]
pub(crate) struct Exec {
    #[command(flatten)]
    terminal: TerminalFlags,
    /// Run the command in all replicas, and begin each line of output with the task's name
    #[arg(long, short, requires = "command", conflicts_with_all = ["interactive", "tty"])]
    all: bool,
    #[command(flatten)]
    process: ProcessFlags,
    /// Give the command all capabilities
    #[arg(long)]
    privileged: bool,
    #[arg(value_name = "TASK", help = TASK_HELP)]
    task: String,
    /// Command with its arguments [default: an interactive shell]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

pub(super) async fn run(client: &Client, mut given: Exec) -> Result<(), CliError> {
    if given.command.is_empty() {
        given.command = access::SHELL.map(str::to_owned).into();
    }
    let streams = if given.all {
        Streams {
            has_input: false,
            has_tty: false,
        }
    } else {
        given.terminal.streams()?
    };

    let exec = access::Exec {
        command: given.command,
        env: given.process.environment(),
        user: given.process.user,
        workdir: given.process.workdir,
        stdin: streams.has_input,
        tty: streams.has_tty,
        privileged: given.privileged,
    };

    if given.all {
        let tasks = find_tasks(client, &given.task).await?;
        return run_in_all(client, &tasks, &exec).await;
    }

    let task = find_task(client, &given.task).await?;
    let process = client.exec(task, &exec).await?;
    terminal::attach(process, streams).await
}

async fn run_in_all(
    client: &Client,
    tasks: &[TaskView],
    exec: &access::Exec,
) -> Result<(), CliError> {
    let name = |task: &TaskView| format!("{}@{}", task.name(), task.node_name);
    let width = tasks
        .iter()
        .map(|it| name(it).len())
        .max()
        .unwrap_or_default();

    let run = async |task: &TaskView| {
        let name = name(task);
        let prefix = format!("{name:width$} | ");
        (name, run_with_prefix(client, task, exec, &prefix).await)
    };
    let mut results = stream::iter(tasks).map(run).buffer_unordered(TASKS_AT_ONCE);

    let mut failed = 0;
    while let Some((task, result)) = results.next().await {
        match result {
            Ok(()) => {}
            Err(CliError::OutputClosed) => return Err(CliError::OutputClosed),
            Err(error) => {
                out::error(&format!("{task}: {error}"));
                failed += 1;
            }
        }
    }

    if failed > 0 {
        let total = tasks.len();
        return Err(CliError::Failed(format!(
            "the command failed in {failed} of {total} tasks"
        )));
    }
    Ok(())
}

async fn run_with_prefix(
    client: &Client,
    task: &TaskView,
    exec: &access::Exec,
    prefix: &str,
) -> Result<(), CliError> {
    let mut process = client.exec(task.id, exec).await?;

    let mut stdout = Lines::new(prefix);
    let mut stderr = Lines::new(prefix);
    let code = terminal::until_exit(
        &mut process,
        |it| out::write(stdout.push(it)),
        |it| out::to_stderr(&stderr.push(it)),
    )
    .await?;

    out::write(stdout.finish())?;
    out::to_stderr(&stderr.finish());
    CliError::of_process(code)
}

/// Collects whole lines, so that those of several tasks do not mix.
struct Lines<'a> {
    prefix: &'a str,
    /// The beginning of a line whose end has not arrived yet.
    rest: Vec<u8>,
}

impl<'a> Lines<'a> {
    fn new(prefix: &'a str) -> Lines<'a> {
        Lines {
            prefix,
            rest: Vec::new(),
        }
    }

    /// Returns the lines that the data completes, each with the prefix.
    fn push(&mut self, data: &[u8]) -> Vec<u8> {
        let mut lines = Vec::new();
        for part in data.split_inclusive(|it| *it == b'\n') {
            self.rest.extend(part);
            if part.ends_with(b"\n") || self.rest.len() >= LINE_BYTES_MAX {
                lines.extend(self.finish());
            }
        }
        lines
    }

    /// Returns the rest as a line, even if it is incomplete.
    fn finish(&mut self) -> Vec<u8> {
        let line = std::mem::take(&mut self.rest);
        if line.is_empty() {
            return line;
        }

        let text = line.trim_suffix(b"\n");
        [self.prefix.as_bytes(), text, b"\n"].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_are_printed() {
        let mut lines = Lines {
            prefix: "> ",
            rest: Vec::new(),
        };
        assert_eq!(lines.push(b"one\n\ntw"), b"> one\n> \n");
        assert_eq!(lines.push(b"o\nthree"), b"> two\n");
        assert_eq!([lines.finish(), lines.finish()], [&b"> three\n"[..], b""]);
    }
}
