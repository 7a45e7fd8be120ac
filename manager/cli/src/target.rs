//! The connection to the skep daemon (`--host`).

pub(super) mod ssh;

use crate::error::CliError;
use crate::terminal::out;
use proto::{metadata::STALE, v1::control_client::ControlClient, v1::local_client::LocalClient};
use std::{fmt, path::PathBuf, str::FromStr};
use tokio::sync::Mutex;
use tonic::{Response, transport::Channel};

/// Enough for a list of all tasks of a large cluster.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
const DEFAULT_SOCKET: &str = "/run/skep/skep.sock";

/// Where the daemon is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    Socket(PathBuf),
    Ssh(ssh::Destination),
    /// A file from `skep operator add`.
    Operator(PathBuf),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected ssh://USER@HOST[:PORT], operator://FILE, or the path of a socket such as {DEFAULT_SOCKET}"
)]
pub(super) struct BadAddress;

impl Default for Address {
    fn default() -> Address {
        Address::Socket(DEFAULT_SOCKET.into())
    }
}

impl FromStr for Address {
    type Err = BadAddress;
    fn from_str(text: &str) -> Result<Address, BadAddress> {
        let path = match text.split_once("://") {
            Some(("ssh", rest)) => return rest.parse().map(Address::Ssh),
            Some(("operator", file)) => {
                return std::path::absolute(file)
                    .map(Address::Operator)
                    .map_err(|_| BadAddress);
            }
            Some(("unix", path)) => path,
            None if text.contains('/') || !text.contains([':', '@']) => text,
            Some(_) | None => "",
        };
        if path.is_empty() {
            Err(BadAddress)
        } else {
            Ok(Address::Socket(path.into()))
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Socket(path) => write!(out, "unix://{}", path.display()),
            Address::Operator(file) => write!(out, "operator://{}", file.display()),
            Address::Ssh(destination) => write!(out, "{destination}"),
        }
    }
}

pub(super) struct Target {
    address: Address,
    /// A command logs in once, because it is slow and may need a password.
    tunnel: Mutex<Option<ssh::Tunnel>>,
}

impl Target {
    pub(super) fn new(address: Address) -> Target {
        Target {
            address,
            tunnel: Mutex::default(),
        }
    }

    pub(super) fn address(&self) -> &Address {
        &self.address
    }

    pub(super) async fn control(&self) -> Result<ControlClient<Channel>, CliError> {
        let client = ControlClient::new(self.connect().await?);
        Ok(client.max_decoding_message_size(RESPONSE_BYTES_MAX))
    }

    pub(super) async fn local(&self) -> Result<LocalClient<Channel>, CliError> {
        Ok(LocalClient::new(self.connect().await?))
    }

    async fn connect(&self) -> Result<Channel, CliError> {
        let destination = match &self.address {
            Address::Socket(path) => return Ok(runtime::net::connect_local(path).await?),
            Address::Operator(file) => {
                return Box::pin(crate::commands::operator::connect(file)).await;
            }
            Address::Ssh(destination) => destination,
        };
        let mut tunnel = self.tunnel.lock().await;
        if let Some(channel) = tunnel.as_mut().and_then(ssh::Tunnel::channel_if_open) {
            return Ok(channel);
        }
        Ok(tunnel
            .insert(Box::pin(ssh::Tunnel::open(destination)).await?)
            .channel
            .clone())
    }
}

/// The message of a response. Prints a warning if the response may be out of date.
pub(super) fn warn_if_stale<T>(response: Response<T>) -> T {
    if let Some(reason) = response
        .metadata()
        .get(STALE)
        .and_then(|it| it.to_str().ok())
    {
        out::warning(reason);
    }
    response.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for (text, expected) in [
            ("/run/skep/skep.sock", Some("unix:///run/skep/skep.sock")),
            ("unix:///tmp/s", Some("unix:///tmp/s")),
            ("skep.sock", Some("unix://skep.sock")),
            ("ssh://pi@rasp1:2222/", Some("ssh://pi@rasp1:2222")),
            ("ssh://[fe80::1]", Some("ssh://[fe80::1]")),
            ("ssh://-oProxyCommand=x", None),
            ("ssh://rasp1/run/skep.sock", None),
            ("ssh://", None),
            ("pi@rasp1", None),
            ("tcp://10.0.0.1:7373", None),
            ("10.0.0.1:7373", None),
            ("unix://", None),
        ] {
            let found = text.parse::<Address>().ok().map(|it| it.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
