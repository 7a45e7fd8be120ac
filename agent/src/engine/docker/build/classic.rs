//! Builds with the engine's classic builder. It needs no other program and can limit memory, but
//! does not know the newer features of Dockerfiles.

use super::{BuildContext, BuildJob, BuilderError, print};
use crate::engine::docker::{Docker, image_digests::add_tag};
use bollard::body_try_stream;
use bollard::errors::Error;
use bollard::models::BuildInfo;
use bollard::query_parameters::{BuildImageOptions, BuildImageOptionsBuilder};
use std::collections::HashMap;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

impl Docker {
    pub(super) async fn build_classic(
        &self,
        job: &BuildJob<'_>,
        context: BuildContext,
        output: &mpsc::Sender<String>,
    ) -> Result<String, BuilderError> {
        let client = self.client().await?;
        let context = body_try_stream(ReceiverStream::new(context));
        let messages = client.build_image(options(job), Some(job.credentials()), Some(context));
        tokio::pin!(messages);

        let mut image = None;
        while let Some(message) = messages.next().await {
            let mut message = message.map_err(|error| match error {
                Error::DockerStreamError { error } => BuilderError::Failed { message: error },
                other => self.error(other).into(),
            })?;

            image = message.aux.take().and_then(|it| it.id).or(image);
            if let Some(text) = text_of(message) {
                print(output, text).await;
            }
        }
        let image = image.ok_or(BuilderError::NoResult)?;

        // The request has room for only one tag.
        for tag in job.options.tags.iter().skip(1).flat_map(|it| it.parse()) {
            self.quickly(add_tag(&client, &image, &tag)).await?;
        }
        Ok(image)
    }
}

fn options(job: &BuildJob<'_>) -> BuildImageOptions {
    let given = job.options;
    let mut options = BuildImageOptionsBuilder::new()
        .dockerfile(&given.dockerfile)
        .buildargs(&HashMap::<_, _>::from_iter(&given.arguments))
        .labels(&HashMap::<_, _>::from_iter(&given.labels))
        .target(&given.target)
        .networkmode(&given.network)
        .nocache(given.no_cache)
        .memory(i64::try_from(given.memory_bytes).unwrap_or(i64::MAX))
        .rm(true)
        .forcerm(true);

    if let Some(tag) = given.tags.first() {
        options = options.t(tag);
    }
    if let Some(platform) = &job.platform {
        options = options.platform(&platform.to_string());
    }
    options.build()
}

/// Returns what to print for a message. The size of a download is left out: it changes too often.
fn text_of(message: BuildInfo) -> Option<String> {
    let Some(status) = message.status else {
        return message.stream;
    };
    if message
        .progress_detail
        .is_some_and(|it| it.current.is_some())
    {
        return None;
    }

    let layer = message.id.map(|it| it + " ").unwrap_or_default();
    Some(format!("{layer}{status}\n"))
}
