//! Credentials for registries, and their check.

use super::Docker;
use super::error::RegistryError;
use bollard::auth::DockerCredentials;
use bollard::models::ErrorResponse;
use common::image::registry::{BadRegistry, IDENTITY_TOKEN_USER, Registry, RegistryCredentials};
use common::secret::Secret;
use proto::v1;
use std::{io, path::Path, time::Duration};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

const CHECK_LIMIT: Duration = Duration::from_secs(30);

pub(super) fn credentials(registry: &Registry, login: &RegistryCredentials) -> DockerCredentials {
    let password = Some(String::from_utf8_lossy(login.password.reveal()).into_owned());
    // With the containerd image store, the engine sends the credentials only to this registry.
    let serveraddress = Some(registry.server_address().to_owned());

    if login.user == IDENTITY_TOKEN_USER {
        return DockerCredentials {
            identitytoken: password,
            serveraddress,
            ..Default::default()
        };
    }

    let username = Some(login.user.clone());
    DockerCredentials {
        username,
        password,
        serveraddress,
        ..Default::default()
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error(transparent)]
    BadRegistry(#[from] BadRegistry),
    #[error("cannot reach {0}: no answer in time")]
    Timeout(Registry),
    #[error("Docker Engine does not respond: {0}")]
    EngineUnresponsive(io::Error),
    #[error("wrong user name or password for {0}")]
    WrongCredentials(Registry),
    #[error("{}", kind.describe(registry, message))]
    RegistryFailed {
        registry: Registry,
        kind: RegistryError,
        message: String,
    },
    #[error("{registry} does not accept the login: {message}")]
    Rejected { registry: Registry, message: String },
}

impl Docker {
    /// Asks the registry whether the credentials are valid.
    pub(crate) async fn check_login(
        &self,
        request: v1::CheckLoginRequest,
    ) -> Result<(), LoginError> {
        let v1::CheckLoginRequest {
            registry,
            user,
            password,
        } = request;
        let registry: Registry = registry.parse()?;
        let login = RegistryCredentials {
            user,
            password: Secret::new(password),
        };
        let body = serde_json::to_vec(&credentials(&registry, &login));
        let body = body.expect("credentials contain only strings");

        let asked = authenticate(self.socket(), &body);
        let Ok(answer) = self.patience.within(CHECK_LIMIT, asked).await else {
            return Err(LoginError::Timeout(registry));
        };
        let answer = answer.map_err(LoginError::EngineUnresponsive)?;
        read_answer(&registry, &answer)
    }
}

/// Sends `POST /auth`, which bollard does not support, and returns the whole response.
async fn authenticate(socket: &Path, body: &[u8]) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket).await?;

    // With HTTP 1.0, the answer ends with the connection.
    let headers = format!(
        "Content-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    let head = format!("POST /auth HTTP/1.0\r\nHost: docker\r\n{headers}\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body).await?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

fn read_answer(registry: &Registry, answer: &str) -> Result<(), LoginError> {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, ""));
    let status = head.split(' ').nth(1).unwrap_or_default();
    if status.starts_with('2') {
        return Ok(());
    }

    let message = serde_json::from_str(body).map(|it: ErrorResponse| it.message);
    let message = message.unwrap_or_else(|_| body.to_owned());

    let registry = registry.clone();
    match RegistryError::of(&message) {
        Some(RegistryError::Denied) => Err(LoginError::WrongCredentials(registry)),
        _ if status == "401" => Err(LoginError::WrongCredentials(registry)),
        Some(kind) => Err(LoginError::RegistryFailed {
            registry,
            kind,
            message,
        }),
        None => Err(LoginError::Rejected { registry, message }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers() {
        let registry = "ghcr.io".parse().unwrap();
        let ok = "HTTP/1.0 200 OK\r\nApi-Version: 1.41\r\n\r\n{\"Status\":\"Login Succeeded\"}";
        read_answer(&registry, ok).unwrap();
        for (status, message, expected) in [
            (
                "401 Unauthorized",
                "login attempt failed",
                "wrong user name or password",
            ),
            (
                "500 Error",
                "unauthorized: incorrect username",
                "wrong user name or password",
            ),
            (
                "500 Error",
                "dial tcp: no such host",
                "cannot reach ghcr.io",
            ),
            (
                "500 Error",
                "out of luck",
                "does not accept the login: out of luck",
            ),
        ] {
            let answer = format!("HTTP/1.0 {status}\r\n\r\n{{\"message\":\"{message}\"}}");
            let error = read_answer(&registry, &answer).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
