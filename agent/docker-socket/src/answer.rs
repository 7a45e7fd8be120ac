//! Answers and errors in the formats of Docker's API.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::{HeaderValue, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use runtime::net::http::Body;
use serde_json::Value;
use std::io;

const JSON: &str = "application/json";
/// This is enough for the list of all tasks of a large cluster.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;

pub type Answer = Result<Response<Body>, ApiError>;

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    NotOffered(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Failed(String),
    #[error("the request is larger than {} MiB", bytes_max >> 20)]
    TooLarge { bytes_max: usize },
    #[error("cannot reach Docker Engine on this node: {0}")]
    NoEngine(#[source] io::Error),
    #[error("{message}")]
    EngineRefused { status: StatusCode, message: String },
}

impl ApiError {
    fn status(&self) -> StatusCode {
        match self {
            ApiError::Invalid(_) => StatusCode::BAD_REQUEST,
            ApiError::Forbidden(_) => StatusCode::FORBIDDEN,
            ApiError::NotFound(_) => StatusCode::NOT_FOUND,
            ApiError::Conflict(_) => StatusCode::CONFLICT,
            ApiError::NotOffered(_) => StatusCode::NOT_IMPLEMENTED,
            ApiError::Unavailable(_) | ApiError::NoEngine(_) => StatusCode::SERVICE_UNAVAILABLE,
            ApiError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
            ApiError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            ApiError::EngineRefused { status, .. } => *status,
        }
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        let document = serde_json::json!({ "message": self.to_string() });
        json(self.status(), &document)
    }
}

pub fn json(status: StatusCode, document: &Value) -> Response<Body> {
    let mut response = with_type(Body::new(Full::new(line(document))), JSON);
    *response.status_mut() = status;
    response
}

/// Keeps `guard` until the client has read the document, or has gone.
pub(crate) fn json_holding(document: &Value, guard: impl Send + 'static) -> Response<Body> {
    struct Held<G> {
        bytes: Bytes,
        _guard: G,
    }

    impl<G> AsRef<[u8]> for Held<G> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    let bytes = Bytes::from_owner(Held {
        bytes: line(document),
        _guard: guard,
    });
    with_type(Body::new(Full::new(bytes)), JSON)
}

pub fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Sends each part as soon as it is there.
pub fn stream(
    content_type: &'static str,
    parts: impl Stream<Item = Bytes> + Send + 'static,
) -> Response<Body> {
    let frames = parts.map(|it| Ok::<_, !>(Frame::data(it)));
    with_type(Body::new(StreamBody::new(frames)), content_type)
}

/// Sends one document per line.
pub fn stream_of_json(documents: impl Stream<Item = Value> + Send + 'static) -> Response<Body> {
    stream(JSON, documents.map(|it| line(&it)))
}

/// Reads one document per line, until the body ends or fails.
pub fn json_lines(body: Body) -> impl Stream<Item = Value> + Send + 'static {
    futures_util::stream::unfold((body, Vec::new()), |(mut body, mut buffer)| async move {
        loop {
            if let Some(end) = buffer.iter().position(|it| *it == b'\n') {
                let document = serde_json::from_slice(&buffer[..end]).ok()?;
                buffer.drain(..=end);
                return Some((document, (body, buffer)));
            }

            let frame = body.frame().await?.ok()?;
            buffer.extend(frame.data_ref().into_iter().flatten());
        }
    })
}

/// Reads the document of a successful response, and otherwise returns its error.
pub async fn read_json(response: Response<Body>) -> Result<Value, ApiError> {
    let status = response.status();
    let unreadable = |cause: String| ApiError::Failed(format!("cannot read the answer: {cause}"));

    let body = Limited::new(response.into_body(), DOCUMENT_BYTES_MAX);
    let collected = body.collect().await;
    let bytes = collected
        .map_err(|it| unreadable(it.to_string()))?
        .to_bytes();
    let document = serde_json::from_slice::<Value>(&bytes);

    if status.is_success() {
        return document.map_err(|it| unreadable(it.to_string()));
    }

    // Old versions of the API have errors in plain text.
    let message = match document.as_ref().ok().and_then(|it| it["message"].as_str()) {
        Some(message) => message.to_owned(),
        None => String::from_utf8_lossy(&bytes).trim().to_owned(),
    };
    Err(ApiError::EngineRefused { status, message })
}

fn line(document: &Value) -> Bytes {
    Bytes::from(format!("{document}\n"))
}

fn with_type(body: Body, content_type: &'static str) -> Response<Body> {
    let mut response = Response::new(body);
    let value = HeaderValue::from_static(content_type);
    response.headers_mut().insert(header::CONTENT_TYPE, value);
    response
}
