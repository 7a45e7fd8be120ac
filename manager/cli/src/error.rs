//! Errors of commands, and their exit codes.

use runtime::net::ConnectError;
use std::{error::Error, io, path::Path, process::ExitCode};
use tonic::{Code, Status};

const FAILURE: u8 = 1;
const USAGE_ERROR: u8 = 2;

#[derive(Debug, thiserror::Error)]
pub(super) enum CliError {
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Failed(String),
    /// A job failed; the command exits with the exit code of the job's process.
    #[error("{reason}")]
    Job { reason: String, code: u8 },
    /// A process in a task has failed, and has printed why.
    #[error("the command exited with {0}")]
    Process(u8),
    #[error(transparent)]
    NoConnection(#[from] ConnectError),
    /// SSH has not reached the daemon.
    #[error("{0}")]
    NoTunnel(String),
    #[error("{}", describe(.0))]
    Refused(#[from] Status),
    #[error(
        "invalid response from the daemon ({0}): compare the versions of client and daemon with \
         `skep version`"
    )]
    Malformed(#[from] proto::convert::Malformed),
    /// The reader closed the pipe, as `head` does. This is not a failure.
    #[error("the output was closed")]
    OutputClosed,
    #[error("{0:#}")]
    Daemon(anyhow::Error),
}

impl CliError {
    pub(super) fn unreadable(path: &Path, error: &io::Error) -> CliError {
        CliError::Failed(format!("cannot read {}: {error}", path.display()))
    }

    pub(super) fn of_job(reason: String, exit_code: Option<i64>) -> CliError {
        match exit_code
            .and_then(|it| u8::try_from(it).ok())
            .filter(|it| *it != 0)
        {
            Some(code) => CliError::Job { reason, code },
            None => CliError::Failed(reason),
        }
    }

    pub(super) fn of_process(exit_code: i32) -> Result<(), CliError> {
        match u8::try_from(exit_code).unwrap_or(FAILURE) {
            0 => Ok(()),
            code => Err(CliError::Process(code)),
        }
    }

    /// Whether a manager or the daemon may have failed, so that another attempt can succeed.
    pub(super) fn is_lost_connection(&self) -> bool {
        match self {
            CliError::NoConnection(_) | CliError::NoTunnel(_) => true,
            CliError::Refused(status) => match status.code() {
                Code::Unavailable | Code::Unknown | Code::Cancelled => true,
                Code::Internal => status.source().is_some(),
                _ => false,
            },
            CliError::Usage(_)
            | CliError::Failed(_)
            | CliError::Job { .. }
            | CliError::Process(_) => false,
            CliError::Malformed(_) | CliError::OutputClosed | CliError::Daemon(_) => false,
        }
    }

    pub(super) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            CliError::OutputClosed => 0,
            CliError::Usage(_) => USAGE_ERROR,
            CliError::Job { code, .. } | CliError::Process(code) => *code,
            CliError::Refused(status) if status.code() == Code::InvalidArgument => USAGE_ERROR,
            CliError::Failed(_) | CliError::NoConnection(_) | CliError::Refused(_) => FAILURE,
            CliError::NoTunnel(_) | CliError::Malformed(_) | CliError::Daemon(_) => FAILURE,
        })
    }
}

fn innermost(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |it: &&(dyn Error + 'static)| (*it).source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// The server's message if there is one: it has the cause and the remedy.
fn describe(status: &Status) -> String {
    if let Some(source) = status.source() {
        return format!(
            "lost the connection to the skep daemon: {}",
            innermost(source)
        );
    }
    match (status.code(), status.message()) {
        (Code::Unimplemented, "") => "the local daemon does not support this command: run it on a \
             manager, or restart the daemon if skep was upgraded"
            .to_owned(),
        (code, "") => format!("the daemon rejected the request without a message: {code}"),
        (_, message) => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_errors_exit_with_2() {
        let usage = CliError::Refused(Status::invalid_argument("x"));
        assert_eq!(usage.exit_code(), ExitCode::from(2));
        assert_eq!(
            CliError::Refused(Status::not_found("x")).exit_code(),
            ExitCode::from(1)
        );
        assert_eq!(CliError::Refused(Status::not_found("x")).to_string(), "x");
        assert_eq!(CliError::OutputClosed.exit_code(), ExitCode::SUCCESS);
    }
}
