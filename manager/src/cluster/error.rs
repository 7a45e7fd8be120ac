//! Why a commit or a query of the leader has failed.

use crate::raft::ProposeError;
use manager_core::state::feature_level::NodesTooOld;
use manager_core::state::outcome::Conflict;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    #[error("this manager has not received the cluster's state yet; try again")]
    NoState,
    #[error("this manager is no longer the leader; try again")]
    NotLeader,
    #[error(
        "no quorum: too few managers respond, so no change is possible. Start the missing \
         managers; `skep node ls` lists them. If they are lost for good, run `skep recover`"
    )]
    NoQuorum,
    #[error(
        "no quorum: too few managers respond; the change may still be made once they do. Start the \
         missing managers; `skep node ls` lists them"
    )]
    QuorumLost,
    #[error(
        "the change was not confirmed in time; it may still be made. Check before you repeat it"
    )]
    Unconfirmed,
    #[error(transparent)]
    NodesTooOld(#[from] NodesTooOld),
    /// The batch was committed, but the state has refused it.
    #[error(transparent)]
    Refused(Conflict),
    #[error("this manager's storage failed: {reason}")]
    Storage { reason: String },
    #[error(
        "the leader panicked: {panic}. This is a bug in skep: please report it with the leader's \
         log"
    )]
    LeaderPanicked { panic: String },
}

impl From<ProposeError> for ClusterError {
    fn from(error: ProposeError) -> ClusterError {
        match error {
            ProposeError::NotLeader => ClusterError::NotLeader,
            ProposeError::OutcomeUnknown => ClusterError::Unconfirmed,
            ProposeError::Storage(reason) => ClusterError::Storage { reason },
        }
    }
}
