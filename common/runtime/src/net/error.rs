//! Errors of outgoing connections, each with its remedy.

use crate::tls::{Expect, ForeignAuthority, TlsError};
use rustls::{AlertDescription, CertificateError, Error};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("`{0}` is not an address: HOST:PORT is expected")]
    NoAddress(String),
    #[error(
        "no IP address found for {address} ({source}): check the name, and whether this machine's \
         DNS server can resolve it"
    )]
    Unresolved { address: String, source: io::Error },
    #[error("nothing listens on {0}: check that skep is running there, and the port")]
    Refused(String),
    #[error(
        "{address} does not answer within {} s: check that the machine is on, and that no firewall \
         blocks the port",
        limit.as_secs_f32()
    )]
    TimedOut { address: String, limit: Duration },
    #[error("{address} cannot be reached ({source}): check the network between the two machines")]
    Unreachable { address: String, source: io::Error },
    #[error(
        "the join token belongs to a different cluster than {0}: use a token of that cluster \
         (`skep join-token worker` on one of its managers), or the address of the token's cluster"
    )]
    OtherToken(String),
    #[error(
        "{0} belongs to a different cluster than this node, or has new keys. If this node was off \
         while stolen keys were replaced, run `skep rejoin --manager-token TOKEN MANAGER` on it. \
         Otherwise correct the address, or run `skep leave --force` on the node that is in the \
         wrong cluster, and join again"
    )]
    OtherCluster(String),
    #[error("{0} is not a manager: use the address of a manager (`skep node ls` lists them)")]
    NotAManager(String),
    #[error("another node has the address {0} now: `skep node ls` shows the current addresses")]
    OtherNode(String),
    #[error(
        "the certificate of {0} has expired: check the clocks of both machines; if they are right, \
         restart skep there to renew the certificate"
    )]
    Expired(String),
    #[error(
        "{address} rejects this node's certificate ({alert}): check that it is a manager of this \
         cluster; otherwise run `skep leave --force` on this node and join again"
    )]
    CertificateRejected { address: String, alert: String },
    #[error("a program other than skep listens on {address} ({detail}): check the port")]
    NotSkep { address: String, detail: String },
    #[error(
        "{address} closed the connection at once ({source}): check that skep listens there; it may \
         be stopping, so try again"
    )]
    Broken { address: String, source: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot open an HTTP/2 connection to {address} ({detail}): try again")]
    Http { address: String, detail: String },
    #[error(
        "the skep daemon is not running on this machine (nothing answers at {0}): start it with \
         `systemctl start skep`, or `skep daemon`"
    )]
    NoDaemon(PathBuf),
    #[error("no permission to use {0}: run the command with sudo, or join the group `skep`")]
    Forbidden(PathBuf),
}

pub(super) fn tcp_error(address: &str, source: io::Error, limit: Duration) -> ConnectError {
    let address = address.to_owned();
    match source.kind() {
        io::ErrorKind::ConnectionRefused => ConnectError::Refused(address),
        io::ErrorKind::TimedOut => ConnectError::TimedOut { address, limit },
        _ => ConnectError::Unreachable { address, source },
    }
}

pub(super) fn tls_error(address: &str, source: io::Error, expect: Expect) -> ConnectError {
    let address = address.to_owned();
    match source.get_ref().and_then(|it| it.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(error)) => certificate_error(address, error, expect),
        Some(Error::AlertReceived(alert)) => alert_error(address, *alert),
        Some(other) => ConnectError::NotSkep {
            address,
            detail: other.to_string(),
        },
        None => ConnectError::Broken { address, source },
    }
}

fn certificate_error(address: String, error: &CertificateError, expect: Expect) -> ConnectError {
    use CertificateError::*;
    match error {
        Expired | ExpiredContext { .. } => ConnectError::Expired(address),
        NotValidForName | NotValidForNameContext { .. } => match expect {
            Expect::Manager | Expect::AuthorityDigest(_) => ConnectError::NotAManager(address),
            Expect::Node(_) => ConnectError::OtherNode(address),
        },
        UnknownIssuer | BadSignature => ConnectError::OtherCluster(address),
        Other(other) if other.0.is::<ForeignAuthority>() => ConnectError::OtherToken(address),
        other => ConnectError::NotSkep {
            address,
            detail: other.to_string(),
        },
    }
}

fn alert_error(address: String, alert: AlertDescription) -> ConnectError {
    match alert {
        AlertDescription::BadCertificate
        | AlertDescription::CertificateExpired
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnknownCA
        | AlertDescription::AccessDenied
        | AlertDescription::DecryptError => ConnectError::CertificateRejected {
            address,
            alert: format!("{alert:?}"),
        },
        other => ConnectError::NotSkep {
            address,
            detail: format!("{other:?}"),
        },
    }
}
