//! Builds images with BuildKit or the classic builder.

mod output;

use super::images::has_containerd_store;
use super::{Docker, convert};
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

/// With the containerd image store, BuildKit reads an uploaded context only since Docker 28.
const BUILDKIT_WITH_CONTAINERD: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 48,
};

impl Docker {
    /// Builds an image from a tar archive, and returns its ID or why the build has failed. Dropping
    /// the future cancels the build.
    pub(crate) async fn build(
        &self,
        options: &v1::BuildOptions,
        context: mpsc::Receiver<io::Result<Bytes>>,
        texts: mpsc::Sender<String>,
    ) -> Result<String, String> {
        let client = self.client().await.map_err(|error| error.to_string())?;
        let version = client.client_version();
        let info = self
            .quickly(Box::pin(client.info()))
            .await
            .map_err(|error| error.to_string())?;
        let has_buildkit = !has_containerd_store(&info) || version >= BUILDKIT_WITH_CONTAINERD;
        let path: PathAndQuery = format!("/build?{}", query(options, has_buildkit)?)
            .parse()
            .map_err(|_| "the build arguments and labels are too long".to_owned())?;
        let body = Mutex::new(Some(body_try_stream(ReceiverStream::new(context))));
        // bollard cannot decode the messages of BuildKit. An export returns the response unchanged,
        // so it is turned into a build.
        let client = client.with_request_modifier(move |export| {
            let body = body.lock().unwrap_or_else(PoisonError::into_inner).take();
            let (mut parts, _) = export.into_parts();
            parts.method = Method::POST;
            parts
                .headers
                .insert(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
            let mut uri = parts.uri.clone().into_parts();
            uri.path_and_query = Some(path.clone());
            parts.uri = Uri::from_parts(uri).unwrap_or(parts.uri);
            let body = body.unwrap_or_else(|| body_full(Bytes::new()));
            convert::with_version(BollardRequest::from_parts(parts, body), version)
        });
        let response = client.export_image("build");
        tokio::pin!(response);
        let (mut output, mut received) = (BuildOutput::default(), Vec::new());
        while let Some(piece) = response.next().await {
            let piece = piece.map_err(|error| self.error(error).to_string())?;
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
        output.result()
    }
}

fn query(options: &v1::BuildOptions, has_buildkit: bool) -> Result<String, String> {
    let json = |map| serde_json::to_string(map).map_err(|error| error.to_string());
    let (arguments, labels) = (json(&options.arguments)?, json(&options.labels)?);
    let platform = options.platform.clone().map(Platform::try_from).transpose();
    let platform = platform
        .map_err(|error| error.to_string())?
        .map(|it| it.to_string());
    // BuildKit has no memory limits. Both builders remove the containers of the build steps.
    let has_limit = options.memory_bytes > 0;
    let memory = has_limit.then(|| options.memory_bytes.to_string());
    let flag = |it: bool| if it { "1" } else { "" };
    let single: [(&str, &str); 12] = [
        (
            "version",
            if has_limit || !has_buildkit { "1" } else { "2" },
        ),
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
    let mut query = String::new();
    for (name, value) in single
        .into_iter()
        .chain(tags)
        .filter(|(_, value)| !value.is_empty())
    {
        let separator = if query.is_empty() { "" } else { "&" };
        query += &format!("{separator}{name}=");
        for byte in value.bytes() {
            match byte {
                b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                    query.push(char::from(byte));
                }
                other => query += &format!("%{other:02X}"),
            }
        }
    }
    Ok(query)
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
        assert_eq!(query(&options, true).as_deref(), Ok(expected));
        options.memory_bytes = 1 << 30;
        let limited = query(&options, true).unwrap();
        assert!(limited.contains("version=1&") && limited.contains("&memory=1073741824&"));
    }
}
