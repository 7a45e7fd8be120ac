//! Why a notification was not delivered. No message contains the URL, because it may have a
//! password or a token.

use crate::cluster::ClusterError;
use crate::features::connection::ConnectionError;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DeliveryError {
    #[error("the leader has no quorum")]
    NoQuorum,
    /// The receiver has accepted the notification, but that was not committed.
    #[error(transparent)]
    NotRecorded(#[from] ClusterError),
    #[error(transparent)]
    Url(#[from] url::ParseError),
    #[error("no answer within {} s", limit.as_secs())]
    NoAnswer { limit: Duration },

    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    HttpRequest(#[from] http::Error),
    #[error("the receiver has answered {0}")]
    HttpStatus(http::StatusCode),
}
