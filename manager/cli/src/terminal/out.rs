//! Writes to standard output and standard error. All output goes through this module.

use crate::error::CliError;
use console::Term;
use std::io::{self, Write};

/// Writes and flushes. A closed pipe is `CliError::OutputClosed`.
pub(crate) fn write(text: impl AsRef<[u8]>) -> Result<(), CliError> {
    let mut stdout = io::stdout().lock();
    let written = stdout
        .write_all(text.as_ref())
        .and_then(|()| stdout.flush());
    written.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => CliError::OutputClosed,
        _ => CliError::Failed(format!("cannot write the output: {error}")),
    })
}

pub(crate) fn line(text: &str) -> Result<(), CliError> {
    write(format!("{text}\n"))
}

/// Writes one value per line.
pub(crate) fn lines(values: impl Iterator<Item = impl ToString>) -> Result<(), CliError> {
    write(values.map(|it| it.to_string() + "\n").collect::<String>())
}

/// The width of the terminal. `None`: the output is a file or a pipe.
pub(crate) fn columns() -> Option<usize> {
    let terminal = Term::stdout();
    terminal
        .size_checked()
        .filter(|_| terminal.is_term())
        .map(|(_, columns)| columns.into())
}

pub(crate) fn warning(text: &str) {
    note(&format!("warning: {text}"));
}

pub(crate) fn error(text: &str) {
    note(&format!("error: {text}"));
}

/// Information that is neither a warning nor an error.
pub(crate) fn note(text: &str) {
    to_stderr(format!("{text}\n").as_bytes());
}

pub(crate) fn to_stderr(bytes: &[u8]) {
    // If standard error is closed, there is nowhere to report the error.
    drop(io::stderr().lock().write_all(bytes));
}

/// Asks whether to continue, unless `--yes` was given.
pub(crate) fn confirm(is_confirmed: bool) -> Result<(), CliError> {
    if is_confirmed || ask_to_continue("", "--yes")? {
        return Ok(());
    }
    Err(CliError::Failed("nothing was changed".to_owned()))
}

/// As in Docker, it is no error if the user declines.
pub(crate) fn confirm_prune(warning: &str) -> Result<bool, CliError> {
    ask_to_continue(&format!("{warning}. "), "--force")
}

fn ask_to_continue(warning: &str, flag: &str) -> Result<bool, CliError> {
    let question = format!("{warning}Continue? [y/N] ");
    let answer = ask(
        &question,
        Term::read_line,
        &format!("add {flag} to continue"),
    )?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// `alternative`: what to do without a terminal.
pub(crate) fn ask(
    question: &str,
    answer: fn(&Term) -> io::Result<String>,
    alternative: &str,
) -> Result<String, CliError> {
    let terminal = Term::stderr();
    if !terminal.is_term() {
        return Err(CliError::Usage(format!(
            "there is no terminal for input: {alternative}"
        )));
    }
    let answer = terminal
        .write_str(question)
        .and_then(|()| answer(&terminal));
    answer.map_err(|error| CliError::Failed(format!("cannot read from the terminal: {error}")))
}
