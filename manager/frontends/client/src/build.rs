//! Image builds. The client sends the context, and one node for each platform builds the image.

mod context;

pub use context::{Context, Dockerfile};

use crate::connection::Client;
use crate::error::Error;
use crate::event::Event;
use crate::stack::Checkout;
use archive::Hasher;
use common::image::platform::Platform;
use common::image::{BUILT_FROM_LABEL, ImageRef};
use common::secret::Secret;
use common::stack::git::GitSource;
use futures_util::future::BoxFuture;
use proto::v1::{self, build_image_request, build_image_response::Of};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// The number of pieces of the context that can wait for the daemon.
const PIECES_MAX: usize = 4;

/// An image to build.
#[derive(Debug)]
pub struct ImageBuild {
    pub source: BuildSource,
    pub options: BuildOptions,
}

/// Where the files of a build come from.
#[derive(Debug)]
pub enum BuildSource {
    Directory(Context),
    /// It is cloned only when the build begins. The path of the Dockerfile is relative to it.
    Repository(GitSource, Dockerfile),
}

/// The settings of an image build, like the flags of `docker build`.
#[derive(Debug, Clone, Default)]
pub struct BuildOptions {
    /// The names of the image.
    pub tags: Vec<ImageRef>,
    /// The values for `ARG` in the Dockerfile.
    pub arguments: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// The last stage to build. `None` builds the whole Dockerfile.
    pub target: Option<String>,
    pub network: Option<String>,
    /// No platforms mean those of all nodes that can run tasks.
    pub platforms: Vec<Platform>,
    pub no_cache: bool,
    /// The node pulls base images even if it has them.
    pub pull: bool,
    /// The node to build on. `None` lets the leader choose.
    pub node: Option<String>,
    /// The memory limit of each build step.
    pub memory_bytes: Option<u64>,
    /// The contents for `RUN --mount=type=secret`, by their IDs.
    pub secrets: BTreeMap<String, Secret>,
}

/// The progress of a build on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildEvent {
    /// A node has begun to build the image.
    Started { node: String, platform: Platform },
    /// The builder on a node has printed something.
    Output { node: String, text: String },
    /// A node has built the image with this ID.
    Built { node: String, image: String },
}

/// A build that runs. Its context is only sent during [`Build::next`], and dropping it cancels it.
pub struct Build {
    client: Client,
    upload: BoxFuture<'static, Result<(), Error>>,
    is_uploaded: bool,
    responses: Streaming<v1::BuildImageResponse>,
    nodes_started: usize,
    nodes_finished: usize,
    failures: Vec<String>,
    /// It has the files that are being sent.
    _checkout: Option<Checkout>,
}

impl ImageBuild {
    /// Returns the images that the Dockerfile uses, if that is at hand.
    pub fn base_images(&self) -> BTreeSet<ImageRef> {
        match &self.source {
            BuildSource::Directory(context) => self.options.base_images(context),
            BuildSource::Repository(..) => BTreeSet::new(),
        }
    }

    /// Returns a digest of all that decides the image, except for its base images. It reads all
    /// files of a directory.
    pub(crate) fn digest(&self) -> Result<String, Error> {
        let given = &self.options;
        let platforms: Vec<String> = given.platforms.iter().map(ToString::to_string).collect();
        let options = serde_json::json!([given.arguments, given.labels, given.target, platforms]);

        let mut hasher = Hasher::default();
        hasher.update(options.to_string().as_bytes());
        match &self.source {
            BuildSource::Directory(context) => context.hash(&mut hasher)?,
            BuildSource::Repository(source, _) => hasher.update(source.to_string().as_bytes()),
        }
        Ok(hasher.finish().to_string())
    }
}

impl BuildOptions {
    fn base_images(&self, context: &Context) -> BTreeSet<ImageRef> {
        context.base_images(&self.arguments, self.target.as_deref().unwrap_or_default())
    }

    fn first_request(&self, context: &Context) -> v1::BuildImageRequest {
        let base_image = |image: &ImageRef| v1::BaseImage {
            reference: image.to_string(),
            login: None,
        };

        let secrets = self.secrets.iter();
        let secrets = secrets.map(|(id, content)| (id.clone(), content.reveal().to_vec()));

        let options = v1::BuildOptions {
            tags: self.tags.iter().map(ToString::to_string).collect(),
            dockerfile: context.dockerfile.clone(),
            arguments: self.arguments.clone(),
            labels: self.labels.clone(),
            target: self.target.clone().unwrap_or_default(),
            network: self.network.clone().unwrap_or_default(),
            no_cache: self.no_cache,
            pull: self.pull,
            memory_bytes: self.memory_bytes.unwrap_or_default(),
            platform: None,
            base_images: self.base_images(context).iter().map(base_image).collect(),
            secrets: secrets.collect(),
        };
        let start = v1::BuildStart {
            options: Some(options),
            platforms: self.platforms.iter().map(v1::Platform::from).collect(),
            node: self.node.clone().unwrap_or_default(),
        };

        v1::BuildImageRequest {
            of: Some(build_image_request::Of::Start(start)),
        }
    }
}

impl Client {
    /// Starts a build.
    pub async fn build_image(&self, mut image: ImageBuild) -> Result<Build, Error> {
        // If a file changes before it is sent, the next deployment only builds once more.
        let digest = image.digest()?;
        let label = BUILT_FROM_LABEL.to_owned();
        image.options.labels.insert(label, digest);

        let (context, checkout) = match image.source {
            BuildSource::Directory(context) => (context, None),
            BuildSource::Repository(source, dockerfile) => {
                let checkout = self.check_out(&source).await?;
                (checkout.build_context(&source, dockerfile)?, Some(checkout))
            }
        };

        let (pieces, requests) = mpsc::channel(PIECES_MAX);
        pieces
            .try_send(image.options.first_request(&context))
            .expect("the queue is new");

        let requests = ReceiverStream::new(requests);
        let response = self.control().await?.build_image(requests).await?;

        Ok(Build {
            client: self.clone(),
            upload: Box::pin(async move { context.send(pieces).await }),
            is_uploaded: false,
            responses: response.into_inner(),
            nodes_started: 0,
            nodes_finished: 0,
            failures: Vec::new(),
            _checkout: checkout,
        })
    }
}

impl Build {
    /// Waits for the next event. `None` means that all chosen nodes have built the image.
    pub async fn next(&mut self) -> Result<Option<BuildEvent>, Error> {
        while let Some(response) = self.receive().await? {
            let node = response.node_name;
            match response.of {
                Some(Of::Begun(platform)) => {
                    let platform = Platform::try_from(platform)?;
                    self.nodes_started += 1;
                    return Ok(Some(BuildEvent::Started { node, platform }));
                }
                Some(Of::Output(text)) => return Ok(Some(BuildEvent::Output { node, text })),
                Some(Of::Image(image)) => {
                    self.nodes_finished += 1;
                    return Ok(Some(BuildEvent::Built { node, image }));
                }
                // The other nodes continue.
                Some(Of::Failure(reason)) => self.failures.push(format!("{node}: {reason}")),
                Some(Of::Warning(text)) => self.client.report(Event::Warning(text)),
                None => {}
            }
        }

        if !self.failures.is_empty() {
            let failures = self.failures.clone();
            return Err(Error::BuildFailed { failures });
        }
        if self.nodes_finished < self.nodes_started {
            return Err(Error::BuildInterrupted);
        }
        Ok(None)
    }

    /// Waits until the image is built, and ignores the output.
    pub async fn finish(mut self) -> Result<(), Error> {
        while self.next().await?.is_some() {}
        Ok(())
    }

    /// Waits for a response, and meanwhile sends the context.
    async fn receive(&mut self) -> Result<Option<v1::BuildImageResponse>, Error> {
        loop {
            tokio::select! {
                response = self.responses.message() => return Ok(response?),
                uploaded = &mut self.upload, if !self.is_uploaded => {
                    self.is_uploaded = true;
                    // An incomplete context cancels the build.
                    uploaded?;
                }
            }
        }
    }
}

impl fmt::Debug for Build {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Build").finish_non_exhaustive()
    }
}
