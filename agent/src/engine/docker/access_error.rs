//! The errors of a user's access to the processes and files of a container.

use super::error::shortened;
use crate::engine::EngineError;
use bollard::errors::Error;

#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The engine has answered with an error message of its own.
    #[error("{message}")]
    Refused { message: String },
    #[error("Docker Engine does not respond: {0}")]
    Unresponsive(Box<Error>),
    #[error("the command did not start")]
    CommandNotStarted,
    #[error("the command is still starting")]
    CommandStarting,
    /// The engine has recorded an error for the container instead of an exit code.
    #[error("{message}")]
    ContainerFailed { message: String },
    #[error("the node needs at least one image to access a volume")]
    NoImage,
    #[error("no such file or directory")]
    NoSuchFile,
}

impl From<Error> for AccessError {
    fn from(error: Error) -> AccessError {
        match error {
            Error::DockerResponseServerError { message, .. } => AccessError::Refused {
                message: shortened(&message),
            },
            error => AccessError::Unresponsive(Box::new(error)),
        }
    }
}
