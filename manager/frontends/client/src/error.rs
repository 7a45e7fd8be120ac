//! The errors of all calls. Their messages are meant for users, and contain the remedy.

use common::Name;
use common::config::ConfigKind;
use common::formats::units::display_bytes;
use common::image::registry::Registry;
use proto::convert::Malformed;
use runtime::net::ConnectError;
use runtime::sealing::SealingError;
use std::error::Error as StdError;
use std::io;
use std::path::{Path, PathBuf};
use tonic::{Code, Status};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    // The connection.
    #[error(transparent)]
    NoConnection(#[from] ConnectError),
    #[error("cannot run ssh: {0}")]
    CannotRunSsh(#[source] io::Error),
    /// `ssh` has printed the cause.
    #[error("cannot connect to {destination}: check that you can log in there with ssh")]
    NoLogin { destination: String },
    /// The login has succeeded, but not the command on the other machine.
    #[error("cannot connect to {destination} ({cause}): {remedy}")]
    NoAccess {
        destination: String,
        cause: String,
        remedy: &'static str,
    },
    #[error("sudo needs a password on {destination}: run the command in a terminal, or {remedy}")]
    NoSudoPassword {
        destination: String,
        remedy: &'static str,
    },

    // The answers of the daemon.
    /// The change puts data at risk, and nothing was changed. Pass `risks` to `Risks::Accept` to
    /// make it anyway.
    #[error("{}", risks.join("\n"))]
    Unconfirmed { risks: Vec<String> },
    #[error("{}", describe(.0))]
    Refused(#[source] Status),
    #[error(
        "invalid response from the daemon ({0}): compare the versions of client and daemon with \
         `skep version`"
    )]
    Malformed(#[from] Malformed),
    #[error("the response contains no service")]
    NoServiceInResponse,
    #[error(
        "the daemon's reply does not fit the command: compare the versions of client and daemon \
         with `skep version`"
    )]
    UnexpectedReply,
    /// The managers have given up a change. `exit_code` is that of a job's process.
    #[error("{reason}")]
    NotConverged {
        reason: String,
        exit_code: Option<i64>,
    },

    // Files of this machine.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}: {reason}", path.display())]
    InvalidFile { path: PathBuf, reason: String },

    // Configs, secrets and logins.
    #[error(
        "{}: a {kind} is limited to {}: use a volume or an image for larger files",
        path.display(),
        display_bytes(kind.bytes_max() as u64)
    )]
    TooLarge { path: PathBuf, kind: ConfigKind },
    #[error(transparent)]
    SealingKey(SealingError),
    #[error("{kind} {name}: {source}")]
    SealConfig {
        kind: ConfigKind,
        name: Name,
        source: SealingError,
    },
    #[error("{registry}: {source}")]
    SealLogin {
        registry: Registry,
        source: SealingError,
    },
    #[error("{program}: {reason}")]
    CredentialHelper { program: String, reason: String },

    // Access to tasks.
    #[error("the connection to the task was lost")]
    TaskConnectionLost,

    // Builds.
    #[error("{} is not a directory (a Compose file can also name a repository, as in https://HOST/NAME.git)", .0.display())]
    ContextIsNoDirectory(PathBuf),
    /// Each failure is the name of a node with its reason.
    #[error("cannot build the image on {}", failures.join("; "))]
    BuildFailed { failures: Vec<String> },
    #[error("the build was interrupted")]
    BuildInterrupted,

    // Stacks.
    #[error("no such stack: {0} (`skep stack ls` lists them)")]
    NoSuchStack(Name),
    #[error("there is no compose.yml in this directory: name a file with -f FILE")]
    NoComposeFile,
    #[error("{0}")]
    Compose(compose::Problems),

    // Repositories.
    #[error("git: {0}")]
    Git(String),
    #[error("cannot use a temporary folder: {0}")]
    TemporaryFolder(#[source] io::Error),
    #[error("{0} has no Compose file: name the folder of a stack with URL#BRANCH:FOLDER")]
    NoStackInRepository(String),
    #[error("{} leads out of the repository", .0.display())]
    OutsideOfRepository(PathBuf),
    #[error(
        "the folder of another stack is gone. If you have renamed it to this one, keep its data \
         with `name:` in the file. Otherwise this one starts empty once that stack is removed"
    )]
    MayBeRenamed,
}

/// The causes that callers treat differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request or a file of the user is wrong.
    Invalid,
    /// The managers have no object with the name.
    NotFound,
    /// The user may not make the call, for example with a read-only login to the dashboard.
    Forbidden,
    /// The state of the cluster does not allow the change, for example because an object is in use.
    Conflict,
    /// A manager or the daemon may have failed, so another attempt can succeed.
    LostConnection,
    Other,
}

impl Error {
    pub fn unreadable(path: &Path, source: io::Error) -> Error {
        let path = path.to_owned();
        Error::Unreadable { path, source }
    }

    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Refused(status) => kind_of(status),
            Error::NoConnection(_)
            | Error::NoLogin { .. }
            | Error::NoAccess { .. }
            | Error::TaskConnectionLost => ErrorKind::LostConnection,
            Error::TooLarge { .. }
            | Error::NoComposeFile
            | Error::Compose(_)
            | Error::NoStackInRepository(_)
            | Error::OutsideOfRepository(_)
            | Error::MayBeRenamed => ErrorKind::Invalid,
            Error::NoSuchStack(_) => ErrorKind::NotFound,
            Error::CannotRunSsh(_)
            | Error::NoSudoPassword { .. }
            | Error::Unconfirmed { .. }
            | Error::Malformed(_)
            | Error::NoServiceInResponse
            | Error::UnexpectedReply
            | Error::NotConverged { .. }
            | Error::Unreadable { .. }
            | Error::InvalidFile { .. }
            | Error::SealingKey(_)
            | Error::SealConfig { .. }
            | Error::SealLogin { .. }
            | Error::CredentialHelper { .. }
            | Error::ContextIsNoDirectory(_)
            | Error::BuildFailed { .. }
            | Error::BuildInterrupted
            | Error::Git(_)
            | Error::TemporaryFolder(_) => ErrorKind::Other,
        }
    }

    pub fn is_lost_connection(&self) -> bool {
        self.kind() == ErrorKind::LostConnection
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        if status.code() != proto::NEEDS_CONFIRMATION {
            return Error::Refused(status);
        }

        let risks = status.message().lines().map(str::to_owned).collect();
        Error::Unconfirmed { risks }
    }
}

fn kind_of(status: &Status) -> ErrorKind {
    match status.code() {
        Code::InvalidArgument => ErrorKind::Invalid,
        Code::NotFound => ErrorKind::NotFound,
        Code::PermissionDenied => ErrorKind::Forbidden,
        Code::FailedPrecondition => ErrorKind::Conflict,
        Code::Unavailable | Code::Unknown | Code::Cancelled => ErrorKind::LostConnection,
        // Only a status that the transport has made has a source.
        Code::Internal if status.source().is_some() => ErrorKind::LostConnection,
        _ => ErrorKind::Other,
    }
}

/// Prefers the message of the server, because it has the cause and the remedy.
fn describe(status: &Status) -> String {
    if let Some(source) = status.source() {
        let cause = innermost(source);
        return format!("lost the connection to the skep daemon: {cause}");
    }

    match (status.code(), status.message()) {
        (Code::Unimplemented, "") => "the local daemon does not support this command: run it on a \
             manager, or restart the daemon if skep was upgraded"
            .to_owned(),
        (code, "") => format!("the daemon rejected the request without a message: {code}"),
        (_, message) => message.to_owned(),
    }
}

fn innermost<'a>(mut error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_a_kind_and_the_message_of_the_daemon() {
        for (code, kind) in [
            (Code::InvalidArgument, ErrorKind::Invalid),
            (Code::NotFound, ErrorKind::NotFound),
            (Code::PermissionDenied, ErrorKind::Forbidden),
            (Code::FailedPrecondition, ErrorKind::Conflict),
            (Code::Unavailable, ErrorKind::LostConnection),
            (Code::Internal, ErrorKind::Other),
        ] {
            let error = Error::from(Status::new(code, "the reason"));

            assert_eq!(error.kind(), kind, "{code}");
            assert_eq!(error.to_string(), "the reason");
        }
    }
}
