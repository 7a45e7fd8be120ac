//! Why a notification was not delivered. No message contains the URL, because it may have a
//! password or a token.

use crate::cluster::ClusterError;
use crate::features::connection::ConnectionError;
use std::io;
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
    Io(#[from] io::Error),

    #[error(transparent)]
    HttpRequest(#[from] http::Error),
    #[error("the receiver has answered {0}")]
    HttpStatus(http::StatusCode),

    #[error("the URL has no valid recipient")]
    NoRecipient,
    #[error(transparent)]
    DateRange(#[from] time::error::ComponentRange),
    #[error(transparent)]
    DateFormat(#[from] time::error::Format),
    #[error("the mail server offers no TLS, so skep does not send the password")]
    PasswordWithoutTls,
    #[error("the mail server has closed the connection")]
    MailServerClosed,
    #[error("the mail server has answered {reply:.200}")]
    MailRefused { reply: String },
}
