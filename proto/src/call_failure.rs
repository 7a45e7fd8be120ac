//! The error of a call, for callers that do not deal with gRPC's statuses.

use tonic::{Code, Status};

/// Why a call has no result. The message is that of the server, or of the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallFailure {
    /// The server does not allow this caller to make the call.
    #[error("{message}")]
    Denied { message: String },
    #[error("{message}")]
    Failed { message: String },
}

impl From<Status> for CallFailure {
    fn from(status: Status) -> CallFailure {
        let message = status.message().to_owned();
        if status.code() == Code::PermissionDenied {
            CallFailure::Denied { message }
        } else {
            CallFailure::Failed { message }
        }
    }
}
