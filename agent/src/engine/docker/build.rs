//! Builds images with BuildKit or the classic builder.

mod output;

use super::Docker;
use super::images::has_containerd_store;
use crate::engine::EngineError;
use bollard::query_parameters::ExportImageOptions;
use bollard::{BollardRequest, ClientVersion, body_full, body_try_stream};
use bytes::Bytes;
use common::image::platform::Platform;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Uri};
use output::BuildOutput;
use proto::v1;
use std::io;
use std::sync::{Mutex, PoisonError};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

/// The values of the parameter `version`, which selects the builder.
const CLASSIC_BUILDER: &str = "1";
const BUILDKIT: &str = "2";
/// With the containerd image store, BuildKit reads an uploaded context only since Docker 28.
const BUILDKIT_WITH_CONTAINERD: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 48,
};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BuilderError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{detail}")]
    BadPlatform { detail: String },
    #[error("the build arguments and labels are too long")]
    QueryTooLong,
    /// The builder has reported a failure, for example of a step.
    #[error("{message}")]
    Failed { message: String },
    #[error("the engine has stopped the build without a reason")]
    NoResult,
}

impl Docker {
    /// Builds an image from a tar archive, and returns its ID. Dropping the future cancels the
    /// build.
    pub(crate) async fn build(
        &self,
        options: &v1::BuildOptions,
        context: mpsc::Receiver<io::Result<Bytes>>,
        texts: mpsc::Sender<String>,
    ) -> Result<String, BuilderError> {
        let client = self.client().await?;
        let info = self.quickly(Box::pin(client.info())).await?;
        let has_buildkit =
            !has_containerd_store(&info) || client.client_version() >= BUILDKIT_WITH_CONTAINERD;

        let version = client.client_version();
        let path = format!("/v{version}/build?{}", query(options, has_buildkit)?);
        let path = path.parse().map_err(|_| BuilderError::QueryTooLong)?;
        let client = with_export_as_build(client, path, context);
        let response = client.export_image("build", None::<ExportImageOptions>);
        tokio::pin!(response);

        // The response has one message per line, but its pieces may end anywhere.
        let mut output = BuildOutput::default();
        let mut received = Vec::new();
        while let Some(piece) = response.next().await {
            let piece = piece.map_err(|error| self.error(error))?;
            received.extend_from_slice(&piece);

            while let Some(end) = received.iter().position(|it| *it == b'\n') {
                let message: Vec<u8> = received.drain(..=end).collect();
                let text = output.read(&message);
                if !text.is_empty() {
                    // This fails only if the manager cancels the build.
                    drop(texts.send(text).await);
                }
            }
        }

        let image = output.result()?;
        Box::pin(self.flush_images()).await?;
        Ok(image)
    }
}

/// Returns a client that sends a build request instead of an export. bollard cannot decode the
/// messages of BuildKit, but it returns the response to an export unchanged.
fn with_export_as_build(
    client: bollard::Docker,
    path: PathAndQuery,
    context: mpsc::Receiver<io::Result<Bytes>>,
) -> bollard::Docker {
    let body = Mutex::new(Some(body_try_stream(ReceiverStream::new(context))));

    client.with_request_modifier(move |export| {
        let (mut parts, _) = export.into_parts();
        parts.method = Method::POST;
        let tar = HeaderValue::from_static("application/x-tar");
        parts.headers.insert(CONTENT_TYPE, tar);

        let mut uri = parts.uri.clone().into_parts();
        uri.path_and_query = Some(path.clone());
        parts.uri = Uri::from_parts(uri).unwrap_or(parts.uri);

        let body = body.lock().unwrap_or_else(PoisonError::into_inner).take();
        let body = body.unwrap_or_else(|| body_full(Bytes::new()));
        BollardRequest::from_parts(parts, body)
    })
}

fn query(options: &v1::BuildOptions, has_buildkit: bool) -> Result<String, BuilderError> {
    let json = |map| serde_json::to_string(map).expect("all keys are strings");
    let arguments = json(&options.arguments);
    let labels = json(&options.labels);

    let platform = options.platform.clone().map(Platform::try_from).transpose();
    let platform = platform.map_err(|error| BuilderError::BadPlatform {
        detail: error.to_string(),
    })?;
    let platform = platform.map(|it| it.to_string());

    // BuildKit has no memory limits. Both builders remove the containers of the build steps.
    let has_limit = options.memory_bytes > 0;
    let memory = has_limit.then(|| options.memory_bytes.to_string());
    let builder = if has_limit || !has_buildkit {
        CLASSIC_BUILDER
    } else {
        BUILDKIT
    };

    let flag = |it: bool| if it { "1" } else { "" };
    let single: [(&str, &str); 12] = [
        ("version", builder),
        ("dockerfile", &options.dockerfile),
        ("buildargs", &arguments),
        ("labels", &labels),
        ("target", &options.target),
        ("networkmode", &options.network),
        ("nocache", flag(options.no_cache)),
        ("pull", flag(options.pull)),
        ("memory", memory.as_deref().unwrap_or_default()),
        ("platform", platform.as_deref().unwrap_or_default()),
        ("rm", "1"),
        ("forcerm", "1"),
    ];
    let tags = options.tags.iter().map(|it| ("t", it.as_str()));

    let parameters: Vec<String> = single
        .into_iter()
        .chain(tags)
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={}", percent_encoded(value)))
        .collect();
    Ok(parameters.join("&"))
}

fn percent_encoded(value: &str) -> String {
    let mut encoded = String::new();
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded += &format!("%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let mut options = v1::BuildOptions {
            tags: vec!["web:1".to_owned(), "me/web".to_owned()],
            dockerfile: "Dockerfile".to_owned(),
            arguments: [("A".to_owned(), "b c&é".to_owned())].into(),
            no_cache: true,
            ..v1::BuildOptions::default()
        };
        let expected = "version=2&dockerfile=Dockerfile&buildargs=%7B%22A%22%3A%22b%20c%26%C3%A9%22%7D\
             &labels=%7B%7D&nocache=1&rm=1&forcerm=1&t=web%3A1&t=me%2Fweb";
        assert_eq!(query(&options, true).unwrap(), expected);
        options.memory_bytes = 1 << 30;
        let limited = query(&options, true).unwrap();
        assert!(limited.contains("version=1&") && limited.contains("&memory=1073741824&"));
    }
}
