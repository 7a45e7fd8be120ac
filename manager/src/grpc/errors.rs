//! Maps the errors of the cluster and the features to gRPC statuses. The message of a status is
//! that of its error.

use crate::cluster::ClusterError;
use crate::cluster::voters::VoterError;
use crate::features::alerts::receivers::ReceiverError;
use crate::features::certificates::CertificateError;
use crate::features::error::OperationError;
use crate::features::images::builds::BuildError;
use crate::features::joining::JoinError;
use crate::features::task_access::TaskAccessError;
use futures_util::stream::BoxStream;
use manager_core::requests::RequestError;
use manager_core::state::lookup::NotFound;
use tonic::{Code, Status};

pub(super) type Reply<T> = Result<T, Status>;
/// The messages of a streamed response.
pub(super) type Replies<T> = BoxStream<'static, Reply<T>>;

pub(super) fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

pub(super) fn not_found(error: NotFound) -> Status {
    Status::not_found(error.to_string())
}

pub(super) fn refused(error: RequestError) -> Status {
    Status::new(request_code(&error), error.to_string())
}

fn request_code(error: &RequestError) -> Code {
    match error {
        RequestError::NotFound(_) => Code::NotFound,
        RequestError::Invalid(_) => Code::InvalidArgument,
        RequestError::Conflict(_) => Code::FailedPrecondition,
    }
}

fn cluster_code(error: &ClusterError) -> Code {
    match error {
        ClusterError::NoState
        | ClusterError::NotLeader
        | ClusterError::NoQuorum
        | ClusterError::QuorumLost => Code::Unavailable,
        ClusterError::Unconfirmed => Code::DeadlineExceeded,
        ClusterError::NodesTooOld(_) | ClusterError::Refused(_) => Code::FailedPrecondition,
        ClusterError::Storage { .. } | ClusterError::LeaderPanicked { .. } => Code::Internal,
    }
}

impl From<ClusterError> for Status {
    fn from(error: ClusterError) -> Status {
        Status::new(cluster_code(&error), error.to_string())
    }
}

impl From<VoterError> for Status {
    fn from(error: VoterError) -> Status {
        let code = match &error {
            VoterError::AgentNotConnected
            | VoterError::NotAuthoritative
            | VoterError::OtherStoreResponds
            | VoterError::Raft(_) => Code::Unavailable,
            VoterError::LearnerTooOld => Code::FailedPrecondition,
            VoterError::Cluster(cause) => cluster_code(cause),
        };
        Status::new(code, error.to_string())
    }
}

impl From<OperationError> for Status {
    fn from(error: OperationError) -> Status {
        let code = match &error {
            OperationError::Request(cause) => request_code(cause),
            OperationError::Cluster(cause) => cluster_code(cause),
            OperationError::NeedsConfirmation { .. } => proto::NEEDS_CONFIRMATION,
            OperationError::Node { .. } => Code::FailedPrecondition,
        };
        Status::new(code, error.to_string())
    }
}

impl From<ReceiverError> for Status {
    fn from(error: ReceiverError) -> Status {
        let code = match &error {
            ReceiverError::NotFound { .. } => Code::NotFound,
            ReceiverError::Cluster(cause) => cluster_code(cause),
        };
        Status::new(code, error.to_string())
    }
}

impl From<CertificateError> for Status {
    fn from(error: CertificateError) -> Status {
        let code = match &error {
            CertificateError::NotAMember => Code::PermissionDenied,
            CertificateError::StillAVoter | CertificateError::KeyPinned => Code::Unavailable,
            CertificateError::NotSigned(_) => Code::InvalidArgument,
            CertificateError::NoNewAuthority(_) => Code::FailedPrecondition,
            CertificateError::Cluster(cause) => cluster_code(cause),
        };
        Status::new(code, error.to_string())
    }
}

impl From<JoinError> for Status {
    fn from(error: JoinError) -> Status {
        match error {
            JoinError::InvalidToken => Status::permission_denied(error.to_string()),
            JoinError::AgentOnlyManager | JoinError::Certificate(_) => invalid(error),
            JoinError::Request(cause) => refused(cause),
            JoinError::Admission(cause) => cause.into(),
            JoinError::Cluster(cause) => cause.into(),
            JoinError::Voters(cause) => cause.into(),
        }
    }
}

impl From<BuildError> for Status {
    fn from(error: BuildError) -> Status {
        let code = match &error {
            BuildError::NoBuilder(_) => Code::FailedPrecondition,
            BuildError::Cluster(cause) => cluster_code(cause),
        };
        Status::new(code, error.to_string())
    }
}

impl From<TaskAccessError> for Status {
    fn from(error: TaskAccessError) -> Status {
        let code = match &error {
            TaskAccessError::NoNode => Code::NotFound,
            TaskAccessError::Refused { .. } => Code::FailedPrecondition,
            TaskAccessError::Unreachable { .. } => Code::Unavailable,
            TaskAccessError::Cluster(cause) => cluster_code(cause),
        };
        Status::new(code, error.to_string())
    }
}
