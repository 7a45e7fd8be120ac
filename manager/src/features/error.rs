//! The errors that the operations of most features share.

use crate::cluster::ClusterError;
use crate::cluster::node_streams::NodeStreamError;
use manager_core::requests::RequestError;
use manager_core::state::lookup::NotFound;

/// Why a user's request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The message has one line for each risk. The command line shows them and asks the user.
    #[error("{}", risks.join("\n"))]
    NeedsConfirmation { risks: Vec<String> },
    /// The node that had to do a part of the work has failed.
    #[error("{node_name}: {cause}")]
    Node {
        node_name: String,
        cause: NodeStreamError,
    },
}

pub(crate) type OperationResult<T = ()> = Result<T, OperationError>;

impl From<NotFound> for OperationError {
    fn from(error: NotFound) -> OperationError {
        OperationError::Request(error.into())
    }
}
