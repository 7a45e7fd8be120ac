//! Converts Docker's errors. Many of them differ only in their message. This is the only file that
//! matches these messages.

use crate::engine::EngineError;
use agent_core::container::OperationFailure;
use bollard::errors::Error;
use common::image::registry::Registry;
use std::{error::Error as _, io::ErrorKind};

/// The kind of request: the same status code has different meanings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    Create,
    Other,
}

const DETAIL_CHARACTERS_MAX: usize = 300;

pub(super) fn engine_error(address: &str, error: &Error) -> EngineError {
    let address = address.to_owned();
    match error {
        Error::SocketNotFoundError(_) => EngineError::Absent { address },
        Error::DockerResponseServerError { message, .. } => EngineError::Refused {
            detail: shortened(message),
        },
        Error::JsonDataError { .. } | Error::JsonSerdeError { .. } => EngineError::Refused {
            detail: undecodable(error),
        },
        Error::RequestTimeoutError => EngineError::Unresponsive {
            detail: "no answer in time".to_owned(),
        },
        other => match io_kind(other) {
            Some(ErrorKind::NotFound) => EngineError::Absent { address },
            Some(ErrorKind::ConnectionRefused) => EngineError::NotRunning { address },
            Some(ErrorKind::PermissionDenied) => EngineError::Forbidden { address },
            _ => EngineError::Unresponsive {
                detail: shortened(&with_causes(other)),
            },
        },
    }
}

fn causes(error: &Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |it| (*it).source())
}

fn io_kind(error: &Error) -> Option<ErrorKind> {
    if let Error::IOError { err } = error {
        return Some(err.kind());
    }
    causes(error).find_map(|it| Some(it.downcast_ref::<std::io::Error>()?.kind()))
}

fn with_causes(error: &Error) -> String {
    let mut text = error.to_string();
    for cause in causes(error).map(|it| it.to_string()) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

fn undecodable(error: &Error) -> String {
    shortened(&format!("skep cannot decode the engine's answer: {error}"))
}

/// Converts an error that is not the engine's own. Asking again helps only if there was no answer.
fn failure_without_status(error: &Error) -> OperationFailure {
    match error {
        Error::JsonDataError { .. } | Error::JsonSerdeError { .. } => OperationFailure::Refused {
            detail: undecodable(error),
        },
        other => OperationFailure::EngineUnreachable {
            detail: shortened(&with_causes(other)),
        },
    }
}

pub(super) fn operation_failure(context: Context, error: &Error) -> OperationFailure {
    let Error::DockerResponseServerError {
        status_code,
        message,
    } = error
    else {
        return failure_without_status(error);
    };

    if let Some(path) = missing_bind_source(message) {
        return OperationFailure::BindSourceMissing { path };
    }

    match (context, status_code) {
        (Context::Create, 404) if is_missing_image(message) => OperationFailure::ImageMissing,
        (Context::Create, 409) if message.contains("is already in use") => {
            OperationFailure::NameTaken
        }
        // A removal that is "already in progress" does not belong here. It fails if the container
        // has started in the meantime.
        (Context::Other, 404) if message.contains("No such container") => {
            OperationFailure::NoSuchContainer
        }
        _ => OperationFailure::Refused {
            detail: shortened(&without_mount_options(message)),
        },
    }
}

/// The engine repeats the options of a volume that it cannot mount, and they may contain a
/// password. Read-only logins to the dashboard can see the errors of tasks.
fn without_mount_options(message: &str) -> String {
    let Some((before, rest)) = message.split_once(", data: ") else {
        return message.to_owned();
    };
    match rest.rsplit_once(": ") {
        Some((_, cause)) => format!("{before}: {cause}"),
        None => before.to_owned(),
    }
}

fn is_missing_image(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    // The containerd image store reports only "…: not found".
    message.contains("no such image")
        || message.contains("not found")
        || message.contains("does not match the specified platform")
}

fn missing_bind_source(message: &str) -> Option<String> {
    const WORDS: &str = "bind source path does not exist";
    let (_, rest) = message.split_once(WORDS)?;
    let path = rest.trim_start_matches(':').trim();
    Some(path.trim_end_matches(['\n', '"']).to_owned())
}

const NETWORK_COLLISIONS: &[&str] = &[
    "already exists",
    "Pool overlaps",
    "Address already in use",
    "conflicts with network",
];

/// Whether the engine has refused a new network because another one has its name or its addresses.
pub(super) fn is_network_collision(error: &EngineError) -> bool {
    let EngineError::Refused { detail } = error else {
        return false;
    };
    NETWORK_COLLISIONS.iter().any(|it| detail.contains(it))
}

const LOGIN_ERRORS: &[&str] = &[
    "unauthorized",
    "no basic auth",
    "forbidden",
    "authentication required",
];
const CONNECTION_ERRORS: &[&str] = &[
    "connection refused",
    "connection reset",
    "no route to host",
    "dial tcp",
    "eof",
    "network is unreachable",
    "timeout",
    "timed out",
    "deadline exceeded",
    "temporary failure",
    "service unavailable",
    "bad gateway",
    "context canceled",
];

/// Why a registry does not provide an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegistryError {
    Denied,
    NotFound,
    RateLimited,
    Untrusted,
    Unreachable,
}

impl RegistryError {
    /// Returns `None` if the error has another cause, such as a full disk.
    pub(super) fn of(message: &str) -> Option<RegistryError> {
        let message = message.to_ascii_lowercase();
        let has = |words: &[&str]| words.iter().any(|it| message.contains(it));
        // "permission denied" is an error of the engine's own machine.
        let is_denied = has(&["denied"]) && !has(&["permission denied"]);

        // The order matters, because some messages contain several of these words.
        if has(&["toomanyrequests", "too many requests"]) {
            Some(RegistryError::RateLimited)
        } else if has(&["no such host", "server misbehaving"]) {
            Some(RegistryError::Unreachable)
        } else if has(&["x509: ", "tls: ", "http response to https client"]) {
            Some(RegistryError::Untrusted)
        } else if is_denied || has(LOGIN_ERRORS) {
            Some(RegistryError::Denied)
        } else if has(&["manifest unknown", "not found", "no matching manifest"]) {
            Some(RegistryError::NotFound)
        } else if has(CONNECTION_ERRORS) {
            Some(RegistryError::Unreachable)
        } else {
            None
        }
    }

    /// Returns the cause and the remedy, for the user.
    pub(super) fn describe(self, registry: &Registry, message: &str) -> String {
        match self {
            RegistryError::Denied => format!(
                "{registry} refuses access: check the image's name, or run `skep login {registry}`"
            ),
            RegistryError::NotFound => format!(
                "{registry} does not have it: check its name, tag and platform: {}",
                shortened(message)
            ),
            RegistryError::RateLimited => format!(
                "{registry} limits the number of pulls: wait, or run `skep login {registry}`"
            ),
            RegistryError::Untrusted => format!(
                "no trusted connection to {registry}: add its certificate to \
                 /etc/docker/certs.d/{registry}, or the registry to `insecure-registries` in \
                 /etc/docker/daemon.json: {}",
                shortened(message)
            ),
            RegistryError::Unreachable => {
                format!(
                    "cannot reach {registry}: check that it runs, and the node's network and DNS: {}",
                    shortened(message)
                )
            }
        }
    }

    pub(super) fn failure(self, registry: &Registry, message: &str) -> OperationFailure {
        let detail = self.describe(registry, message);
        match self {
            RegistryError::Denied | RegistryError::NotFound => {
                OperationFailure::NoSuchImage { detail }
            }
            RegistryError::RateLimited | RegistryError::Untrusted | RegistryError::Unreachable => {
                OperationFailure::RegistryUnreachable { detail }
            }
        }
    }
}

/// Converts the error of an image pull. Its message shows whether the registry was reached.
pub(super) fn pull_failure(registry: &Registry, error: &Error) -> OperationFailure {
    let (status_code, message) = match error {
        Error::DockerResponseServerError {
            status_code,
            message,
        } => (*status_code, message),
        Error::DockerStreamError { error } => (0, error),
        other => return failure_without_status(other),
    };

    let by_status = || match status_code {
        404 => Some(RegistryError::NotFound),
        500.. if message.contains("Get ") => Some(RegistryError::Unreachable),
        _ => None,
    };
    match RegistryError::of(message).or_else(by_status) {
        Some(kind) => kind.failure(registry, message),
        // Like an unreachable registry, this is tried again at growing intervals.
        None if message.contains("no space left") => OperationFailure::RegistryUnreachable {
            detail: shortened(message),
        },
        None => OperationFailure::Refused {
            detail: shortened(message),
        },
    }
}

/// Returns the text as one line, of a length that fits in a table.
pub(super) fn shortened(text: &str) -> String {
    let text = text.trim().replace(['\n', '\r', '\t'], " ");
    match text.char_indices().nth(DETAIL_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn server(status_code: u16, message: &str) -> Error {
        Error::DockerResponseServerError {
            status_code,
            message: message.to_owned(),
        }
    }

    #[test]
    fn a_failed_mount_does_not_show_its_options() {
        let mount = "failed to mount local volume: mount //nas/x:/var/lib/docker/volumes/x/_data";
        let error = server(
            500,
            &format!("{mount}, data: username=ann,password=a: b: host is down"),
        );

        let detail = format!("{mount}: host is down");
        assert_eq!(
            operation_failure(Context::Other, &error),
            OperationFailure::Refused { detail }
        );
    }

    #[test]
    fn errors_of_pulls() {
        use RegistryError::{Denied, NotFound, RateLimited, Unreachable, Untrusted};
        let cases = [
            (
                404,
                "manifest for redis:nope not found: manifest unknown: manifest unknown",
                NotFound,
            ),
            (
                404,
                "no matching manifest for linux/arm/v7 in the manifest list entries",
                NotFound,
            ),
            (
                404,
                "pull access denied for nope, repository does not exist or may require 'docker login'",
                Denied,
            ),
            (500, "unauthorized: authentication required", Denied),
            (
                500,
                "Get \"https://rasp1:5000/v2/a/manifests/1\": no basic auth credentials",
                Denied,
            ),
            (
                500,
                "Head \"https://ghcr.io/v2/a/b/manifests/1\": denied",
                Denied,
            ),
            (
                500,
                "toomanyrequests: You have reached your pull rate limit",
                RateLimited,
            ),
            (
                500,
                "Get \"https://rasp1:5000/v2/\": http: server gave HTTP response to HTTPS client",
                Untrusted,
            ),
            (
                500,
                "Get \"https://rasp1/v2/\": x509: certificate signed by unknown authority",
                Untrusted,
            ),
            (
                500,
                "Get \"https://x/v2/\": dial tcp: lookup x on 10.0.0.1:53: no such host",
                Unreachable,
            ),
            (
                500,
                "Get \"http://127.0.0.1:1/v2/\": dial tcp 127.0.0.1:1: connect: connection refused",
                Unreachable,
            ),
            (
                500,
                "Get \"https://x/v2/\": net/http: request canceled while waiting for connection (Client.Timeout exceeded while awaiting headers)",
                Unreachable,
            ),
            (
                500,
                "Get \"https://x.invalid/v2/\": dial tcp: lookup x.invalid on 10.0.0.1:53: server misbehaving",
                Unreachable,
            ),
        ];
        let registry = "ghcr.io".parse().unwrap();
        for (status, words, kind) in cases {
            let failure = pull_failure(&registry, &server(status, words));
            assert_eq!(failure, kind.failure(&registry, words), "{words}");
        }
        let disk = server(500, "write /var/lib/docker/tmp/x: no space left on device");
        let failure = pull_failure(&registry, &disk);
        assert_matches!(failure, OperationFailure::RegistryUnreachable { .. });
    }

    #[test]
    fn errors_of_operations() {
        let bind =
            "invalid mount config for type \"bind\": bind source path does not exist: /data/x";
        let cases = [
            (
                Context::Create,
                404,
                "No such image: redis:7",
                OperationFailure::ImageMissing,
            ),
            (
                Context::Create,
                400,
                bind,
                OperationFailure::BindSourceMissing {
                    path: "/data/x".to_owned(),
                },
            ),
            (
                Context::Create,
                409,
                "Conflict. The container name \"/web.1.x\" is already in use by container \"y\".",
                OperationFailure::NameTaken,
            ),
            (
                Context::Other,
                404,
                "No such container: abc",
                OperationFailure::NoSuchContainer,
            ),
            (
                Context::Other,
                409,
                "removal of container abc is already in progress",
                OperationFailure::Refused {
                    detail: "removal of container abc is already in progress".to_owned(),
                },
            ),
            (
                Context::Other,
                400,
                "exec: \"nope\": executable file not found in $PATH",
                OperationFailure::Refused {
                    detail: "exec: \"nope\": executable file not found in $PATH".to_owned(),
                },
            ),
        ];
        for (context, status, words, expected) in cases {
            assert_eq!(
                operation_failure(context, &server(status, words)),
                expected,
                "{words}"
            );
        }
    }

    #[test]
    fn an_answer_that_cannot_be_decoded_fails_the_task() {
        let err = serde_json::from_str::<u8>("{}").unwrap_err();
        let error = Error::JsonSerdeError { err };

        let failure = operation_failure(Context::Create, &error);
        assert_matches!(failure, OperationFailure::Refused { detail } if detail.contains("expected u8"));
    }

    #[test]
    fn details_fit_in_a_line() {
        let long = shortened(&"é\n".repeat(400));
        assert_eq!(long.chars().count(), DETAIL_CHARACTERS_MAX + 1);
        assert!(!long.contains('\n'));
    }
}
