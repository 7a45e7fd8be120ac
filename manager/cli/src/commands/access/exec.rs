//! `skep exec`.

use super::terminal::{self, TerminalFlags};
use super::{Operation, StreamTarget, TASK_HELP, TaskStream, find_tasks};
use crate::args::process::ProcessFlags;
use crate::error::CliError;
use crate::target::Target;
use crate::terminal::out;
use clap::Args;
use common::status::TaskView;
use futures_util::{StreamExt as _, stream};
use proto::v1::task_request;
use std::io::IsTerminal as _;

const SHELL: [&str; 3] = [
    "sh",
    "-c",
    "command -v bash >/dev/null && exec bash; exec sh",
];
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

pub(super) async fn run(target: &Target, mut given: Exec) -> Result<(), CliError> {
    if given.command.is_empty() {
        given.command = SHELL.map(str::to_owned).into();
        given.terminal = TerminalFlags {
            interactive: true,
            tty: std::io::stdin().is_terminal(),
        };
    }
    given.terminal.check()?;
    let exec = Operation::Exec(task_request::Exec {
        command: given.command,
        env: given.process.environment(),
        user: given.process.user,
        workdir: given.process.workdir,
        stdin: given.terminal.interactive,
        tty: given.terminal.tty,
        privileged: given.privileged,
    });
    let tasks = find_tasks(target, &given.task).await?;
    if given.all {
        return run_in_all(target, &tasks, &exec).await;
    }
    let stream = TaskStream::open(target, StreamTarget::Task(tasks[0].id.0), exec).await?;
    terminal::attach(stream, given.terminal).await
}

async fn run_in_all(target: &Target, tasks: &[TaskView], exec: &Operation) -> Result<(), CliError> {
    let name = |it: &TaskView| format!("{}@{}", it.name(), it.node_name);
    let width = tasks
        .iter()
        .map(|it| name(it).len())
        .max()
        .unwrap_or_default();
    let run = async |task: &TaskView| {
        let result =
            run_with_prefix(target, task, exec, &format!("{:width$} | ", name(task))).await;
        result.map_err(|error| (name(task), error))
    };
    let mut results = stream::iter(tasks).map(run).buffer_unordered(TASKS_AT_ONCE);
    let mut failed = 0;
    while let Some(result) = results.next().await {
        match result {
            Ok(()) => {}
            Err((_, CliError::OutputClosed)) => return Err(CliError::OutputClosed),
            Err((task, error)) => {
                out::error(&format!("{task}: {error}"));
                failed += 1;
            }
        }
    }
    match failed {
        0 => Ok(()),
        _ => Err(CliError::Failed(format!(
            "the command failed in {failed} of {} tasks",
            tasks.len()
        ))),
    }
}

async fn run_with_prefix(
    target: &Target,
    task: &TaskView,
    exec: &Operation,
    prefix: &str,
) -> Result<(), CliError> {
    let mut stream = TaskStream::open(target, StreamTarget::Task(task.id.0), exec.clone()).await?;
    let (mut stdout, mut stderr) = (
        Lines {
            prefix,
            rest: Vec::new(),
        },
        Lines {
            prefix,
            rest: Vec::new(),
        },
    );
    let code = stream
        .until_exit(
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
    rest: Vec<u8>,
}

impl Lines<'_> {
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

    fn finish(&mut self) -> Vec<u8> {
        match std::mem::take(&mut self.rest) {
            empty if empty.is_empty() => empty,
            line => [
                self.prefix.as_bytes(),
                line.strip_suffix(b"\n").unwrap_or(&line),
                b"\n",
            ]
            .concat(),
        }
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
