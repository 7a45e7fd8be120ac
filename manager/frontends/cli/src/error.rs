//! Errors of commands, and their exit codes.

use client::ErrorKind;
use std::io;
use std::path::Path;
use std::process::ExitCode;

const FAILURE: u8 = 1;
const USAGE_ERROR: u8 = 2;
/// Shells report this code for a program that SIGINT has ended.
const INTERRUPTED: u8 = 130;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The user's command is wrong.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Failed(String),
    /// The user has pressed Ctrl-C before the result was known.
    #[error("{0}")]
    Interrupted(String),
    /// A process in a task has failed, and has printed why.
    #[error("the command exited with {0}")]
    Process(u8),
    /// `skep status --check` has printed a problem.
    #[error("the cluster needs attention")]
    NeedsAttention,
    #[error(transparent)]
    Doctor(#[from] command_line::doctor::DoctorError),
    #[error(transparent)]
    Client(#[from] client::Error),
    /// The reader closed the pipe, as `head` does. This is not a failure.
    #[error("the output was closed")]
    OutputClosed,
    #[error("{0:#}")]
    Daemon(anyhow::Error),
}

impl CliError {
    pub(crate) fn failed(reason: impl ToString) -> CliError {
        CliError::Failed(reason.to_string())
    }

    pub(crate) fn usage(reason: impl ToString) -> CliError {
        CliError::Usage(reason.to_string())
    }

    pub(crate) fn unreadable(path: impl AsRef<Path>, error: io::Error) -> CliError {
        client::Error::unreadable(path.as_ref(), error).into()
    }

    /// Makes the exit code of a process that of the command.
    pub(crate) fn of_process(exit_code: i32) -> Result<(), CliError> {
        match u8::try_from(exit_code).unwrap_or(FAILURE) {
            0 => Ok(()),
            code => Err(CliError::Process(code)),
        }
    }

    /// Whether a manager or the daemon may have failed, so that another attempt can succeed.
    pub(crate) fn is_lost_connection(&self) -> bool {
        matches!(self, CliError::Client(error) if error.is_lost_connection())
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, CliError::Client(error) if error.kind() == ErrorKind::NotFound)
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        let code = match self {
            CliError::OutputClosed => 0,
            CliError::Usage(_) => USAGE_ERROR,
            CliError::Interrupted(_) => INTERRUPTED,
            CliError::Process(code) => *code,
            CliError::Client(client::Error::NotConverged {
                exit_code: Some(code),
                ..
            }) => of_failed_job(*code),
            CliError::Client(error) if error.kind() == ErrorKind::Invalid => USAGE_ERROR,
            CliError::Client(_)
            | CliError::Doctor(_)
            | CliError::Failed(_)
            | CliError::NeedsAttention
            | CliError::Daemon(_) => FAILURE,
        };
        ExitCode::from(code)
    }
}

/// The command exits with the code of the job's process, but never with that of a success.
fn of_failed_job(exit_code: i64) -> u8 {
    match u8::try_from(exit_code) {
        Ok(0) | Err(_) => FAILURE,
        Ok(code) => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_errors_exit_with_2() {
        let invalid = CliError::from(client::Error::NoComposeFile);
        assert_eq!(invalid.exit_code(), ExitCode::from(2));

        let not_found = CliError::from(client::Error::NoSuchStack("shop".parse().unwrap()));
        assert_eq!(not_found.exit_code(), ExitCode::from(1));

        assert_eq!(CliError::OutputClosed.exit_code(), ExitCode::SUCCESS);
    }
}
