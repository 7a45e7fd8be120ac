//! The connections of operators: users that have a certificate instead of SSH.

use crate::error::Error;
use common::secret::Secret;
use futures_util::future::select_ok;
use runtime::tls::{Credentials, Expect};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs, io};
use tonic::transport::Channel;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// The JSON file that `skep operator add` writes. The certificates and the key are in PEM.
#[derive(Serialize, Deserialize)]
pub struct OperatorFile {
    pub managers: Vec<String>,
    pub authority: String,
    pub certificate: String,
    pub key: String,
}

impl OperatorFile {
    fn read(path: &Path) -> io::Result<OperatorFile> {
        let text = fs::read(path)?;
        Ok(serde_json::from_slice(&text)?)
    }
}

/// Leaves out the private key.
impl fmt::Debug for OperatorFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("OperatorFile")
            .field("managers", &self.managers)
            .finish_non_exhaustive()
    }
}

/// Connects to the manager that answers first.
pub(super) async fn connect(path: &Path) -> Result<Channel, Error> {
    let file = OperatorFile::read(path).map_err(|it| Error::unreadable(path, it))?;
    let invalid = |reason| Error::InvalidFile {
        path: path.to_owned(),
        reason,
    };

    let key = Secret::new(file.key.into_bytes());
    let credentials = Credentials::of_operator(file.certificate, key, file.authority)
        .map_err(|it| invalid(it.to_string()))?;
    if file.managers.is_empty() {
        return Err(invalid("it names no manager".to_owned()));
    }

    let mut attempts = Vec::new();
    for manager in &file.managers {
        let attempt =
            runtime::net::connect(manager, Expect::Manager, Some(&credentials), CONNECT_LIMIT);
        attempts.push(Box::pin(attempt));
    }

    match select_ok(attempts).await {
        Ok((channel, _slower)) => Ok(channel),
        Err(source) => Err(Error::NoManager {
            file: path.to_owned(),
            source,
        }),
    }
}
