//! Writes to standard output and standard error, and asks questions. Except for progress bars, all
//! output goes through this module.

use crate::error::CliError;
use crate::render::style::Tone;
use crate::render::times::localized;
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
pub(crate) fn lines(values: impl IntoIterator<Item = impl ToString>) -> Result<(), CliError> {
    let text: String = values.into_iter().map(|it| it.to_string() + "\n").collect();
    write(text)
}

/// Returns the width of the terminal, or `None` if the output is a file or a pipe.
pub(crate) fn columns() -> Option<usize> {
    let terminal = Term::stdout();
    if !terminal.is_term() {
        return None;
    }

    let (_rows, columns) = terminal.size_checked()?;
    Some(columns.into())
}

/// Reads all of standard input.
pub(crate) fn read_input() -> Result<String, CliError> {
    io::read_to_string(io::stdin()).map_err(|it| CliError::unreadable("-", it))
}

pub(crate) fn warnings(texts: impl IntoIterator<Item = impl AsRef<str>>) {
    for text in texts {
        warning(text.as_ref());
    }
}

pub(crate) fn warning(text: &str) {
    note(&format!("{} {text}", Tone::Notable.paint("warning:")));
}

pub(crate) fn error(text: &str) {
    note(&format!("{} {text}", Tone::Bad.paint("error:")));
}

/// Prints information that is neither a warning nor an error.
pub(crate) fn note(text: &str) {
    to_stderr(format!("{}\n", localized(text)).as_bytes());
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
    Err(CliError::failed("cancelled, so this step changed nothing"))
}

/// As in Docker, it is no error if the user declines.
pub(crate) fn confirm_prune(warning: &str) -> Result<bool, CliError> {
    ask_to_continue(&format!("{warning}. "), "--force")
}

fn ask_to_continue(warning: &str, flag: &str) -> Result<bool, CliError> {
    let question = format!("{warning}Continue? [y/N] ");
    let alternative = format!("add {flag} to continue");
    let answer = ask(&question, Term::read_line, &alternative)?;

    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Asks a question. `alternative` says in the error what a user without a terminal can do instead.
pub(crate) fn ask(
    question: &str,
    read_answer: fn(&Term) -> io::Result<String>,
    alternative: &str,
) -> Result<String, CliError> {
    if !Term::stderr().is_term() {
        return Err(CliError::Usage(format!(
            "there is no terminal for input: {alternative}"
        )));
    }

    let terminal = Term::stderr();
    let failed = |error| CliError::Failed(format!("cannot read from the terminal: {error}"));
    terminal.write_str(question).map_err(failed)?;
    read_answer(&terminal).map_err(failed)
}
