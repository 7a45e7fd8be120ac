//! Why a call fails, and with which status.

use crate::STREAMS_MAX;
use crate::fields::FieldError;
use client::ErrorKind;
use docker_socket::ApiError;
use http::{Response, StatusCode};
use runtime::net::http::Body;
use serde::Serialize;
use serde_json::Value;

pub(crate) type Answer = Result<Response<Body>, Error>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error("invalid filter '{0}'")]
    UnknownFilter(String),
    #[error("invalid value of the parameter `{0}`")]
    Parameter(&'static str),
    #[error("{kind} {name} not found")]
    NotFound { kind: &'static str, name: String },
    /// Clients look for Docker's words, and then try again.
    #[error("update out of sequence: {name} was changed in the meantime; inspect it and try again")]
    Outdated { name: String },
    #[error("a {kind} cannot be renamed")]
    Renamed { kind: &'static str },
    #[error(
        "only the labels of the {kind} {name} can be changed: give the new content a new name, or \
         deploy with `skep stack deploy`, which replaces it"
    )]
    ContentChanged { kind: &'static str, name: String },
    #[error("this socket already has {STREAMS_MAX} streams of logs and events: close some")]
    TooManyStreams,
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let text = error.to_string();

        match error {
            Error::Api(error) => error,
            Error::Client(client::Error::Unconfirmed { .. }) => ApiError::Conflict(format!(
                "{text}\nDocker's API cannot confirm this: if you mean it, make the change with \
                 `skep` and `--yes`"
            )),
            Error::Client(error) => match error.kind() {
                ErrorKind::Invalid => ApiError::Invalid(text),
                ErrorKind::NotFound => ApiError::NotFound(text),
                ErrorKind::Forbidden => ApiError::Forbidden(text),
                ErrorKind::Conflict => ApiError::Conflict(text),
                ErrorKind::LostConnection => ApiError::Unavailable(text),
                ErrorKind::Other => ApiError::Failed(text),
            },
            Error::Field(_)
            | Error::UnknownFilter(_)
            | Error::Parameter(_)
            | Error::Renamed { .. }
            | Error::ContentChanged { .. } => ApiError::Invalid(text),
            Error::NotFound { .. } => ApiError::NotFound(text),
            Error::Outdated { .. } => ApiError::Failed(text),
            Error::TooManyStreams => ApiError::Unavailable(text),
        }
    }
}

pub(crate) fn ok(document: impl Into<Value>) -> Answer {
    Ok(docker_socket::json(StatusCode::OK, &document.into()))
}

pub(crate) fn created(document: &Value) -> Answer {
    Ok(docker_socket::json(StatusCode::CREATED, document))
}

pub(crate) fn value(object: impl Serialize) -> Value {
    serde_json::to_value(object).expect("all keys are strings")
}

/// Returns the object that a list by name has found.
pub(crate) fn only<T>(found: Vec<T>, kind: &'static str, name: &str) -> Result<T, Error> {
    found.into_iter().next().ok_or_else(|| Error::NotFound {
        kind,
        name: name.to_owned(),
    })
}

/// Fails unless the client has read the current version of the object that it changes.
pub(crate) fn check_version(
    call: &docker_socket::Call,
    name: &str,
    current: u64,
) -> Result<(), Error> {
    let given: Option<u64> = call.query.get("version").and_then(|it| it.parse().ok());

    if given.ok_or(Error::Parameter("version"))? != current {
        let name = name.to_owned();
        return Err(Error::Outdated { name });
    }
    Ok(())
}
