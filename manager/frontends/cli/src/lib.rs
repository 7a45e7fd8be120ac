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

pub use commands::local_node::{ExportedStandby, LocalNode};
pub use render::status::as_text as status_text;

use command_line::parse_command;
use commands::Arguments;
use error::CliError;
use render::style;
use std::process::ExitCode;
use terminal::out;

/// Runs the command that the process was started with.
pub fn run(node: Option<LocalNode>) -> ExitCode {
    // Both respect `NO_COLOR`.
    style::enable(console::colors_enabled() && console::colors_enabled_stderr());
    render::times::use_zone(runtime::time_zone::local());

    let command = if std::env::args_os().skip(1).eq(["help"]) {
        commands::command_with_full_help()
    } else {
        commands::command()
    };
    let arguments: Arguments = match parse_command(command) {
        Ok(arguments) => arguments,
        Err(code) => return code,
    };

    if arguments.starts_daemon() {
        runtime::huge_pages::disable();
    }

    match runtime::threads::runtime() {
        Ok(runtime) => runtime.block_on(run_command(arguments, node)),
        Err(error) => {
            out::error(&format!("cannot start the async runtime: {error}"));
            ExitCode::FAILURE
        }
    }
}

async fn run_command(arguments: Arguments, node: Option<LocalNode>) -> ExitCode {
    let Err(error) = commands::run(arguments, node).await else {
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
