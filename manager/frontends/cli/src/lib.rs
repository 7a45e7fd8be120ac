//! The `skep` command line.
//!
//! A module imports only from those to its left, and none imports from this file:
//!
//! `error` ← `args` ← `render` ← `terminal` ← `commands`
//!
//! - `args` parses flags, and converts them to specs.
//! - `render` turns answers into tables, pages and JSON.
//! - `terminal` prints, asks questions and shows progress.
//! - `commands` has a module for each group of commands.
//!
//! The crate `client` talks to the cluster, and the managers make all decisions.

mod args;
mod commands;
mod error;
mod render;
mod terminal;

pub use render::status::as_text as status_text;

use command_line::{DaemonOptions, parse_command};
use common::doctor::MachineReport;
use error::CliError;
use std::process::ExitCode;
use terminal::out;

/// Runs the command that the process was started with. The caller passes the commands that start a
/// node, `daemon` and `purge`, and the way to examine this machine without a daemon. So this crate
/// does not depend on the node.
pub async fn run(
    daemon: impl AsyncFnOnce(DaemonOptions) -> anyhow::Result<()>,
    purge: impl AsyncFnOnce(DaemonOptions) -> anyhow::Result<()>,
    examine: impl AsyncFn() -> MachineReport,
) -> ExitCode {
    let arguments = match parse_command(commands::command()) {
        Ok(arguments) => arguments,
        Err(code) => return code,
    };

    let Err(error) = commands::run(arguments, daemon, purge, examine).await else {
        return ExitCode::SUCCESS;
    };
    if !matches!(
        error,
        CliError::OutputClosed | CliError::Process(_) | CliError::NeedsAttention
    ) {
        out::error(&error.to_string());
    }
    error.exit_code()
}
