//! Image builds: passes the context on to the nodes, and their output to the client.
//! `manager_core::features::builders` chooses the nodes.

use super::{reports, versions};
use crate::cluster::leader::LeaderHandle;
use crate::cluster::node_streams::{NodeStream, NodeStreamError, StreamResult, ToNode};
use crate::cluster::{ClusterError, ClusterHandle};
use crate::features::registries;
use common::image::platform::Platform;
use common::image::{ImageRef, build_digest};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use manager_core::features::builders::{self, BuildTarget, Builder, Builders};
use manager_core::requests::image_versions::{self, ImageVersion, RegistryAnswers};
use proto::v1::build_image_response::Of as Output;
use proto::v1::{self, frame, open_stream::Request};
use runtime::supervisor::OnFailure;
use std::collections::BTreeSet;
use std::future::pending;
use tokio::sync::mpsc;

/// Messages queued for the client. If the queue is full, the nodes wait.
const OUTPUT_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    #[error(transparent)]
    NoBuilder(#[from] builders::BuildError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

#[derive(Debug)]
pub(crate) struct BuildRequest {
    /// The parsed tags of the options.
    pub(crate) images: Vec<ImageRef>,
    pub(crate) platforms: Vec<Platform>,
    /// The node that the user has chosen.
    pub(crate) node: Option<String>,
    /// The agents get these options.
    pub(crate) options: v1::BuildOptions,
}

#[derive(Debug)]
pub(crate) enum ContextPart {
    Piece(Vec<u8>),
    /// A context that ends without this is incomplete, and cancels the build.
    Complete,
}

type Context = BoxStream<'static, ContextPart>;
type Message = Result<v1::BuildImageResponse, ClusterError>;

/// Starts a build, and returns its output. If that is dropped, the nodes cancel their builds.
pub(crate) async fn start(
    cluster: &ClusterHandle,
    request: BuildRequest,
    context: Context,
) -> Result<mpsc::Receiver<Message>, BuildError> {
    let leader = cluster.leader().ok_or(ClusterError::NotLeader)?;
    reports::refresh(cluster).await;

    let target = BuildTarget {
        image: request.images.first().cloned(),
        platforms: request.platforms,
        node: request.node,
    };
    let chosen = leader.query(move |it| builders::choose(it.state(), it.reported(), &target));
    let Builders { builders, warnings } = chosen.await??;

    let mut options = request.options;
    if builders.len() > 1 {
        options.tags.extend(common_digest_tags(&request.images));
    }

    let (output, receiver) = mpsc::channel(OUTPUT_MAX);
    let build = Build {
        cluster: cluster.clone(),
        leader,
        builders,
        options,
        output,
    };
    let task = async move {
        tokio::select! {
            () = Box::pin(build.run(context, warnings)) => {}
            () = build.output.closed() => {}
            () = build.cluster.without_leadership() => {
                // The queue is full only if the client does not read.
                drop(build.output.try_send(Err(ClusterError::NotLeader)));
            }
        }
        Ok::<(), !>(())
    };
    cluster.scope().spawn("image build", OnFailure::Log, task);
    Ok(receiver)
}

/// With a common digest, a service can use the images for all platforms.
fn common_digest_tags(images: &[ImageRef]) -> Vec<String> {
    let digest = build_digest(runtime::clock::seed());
    let tags = images
        .iter()
        .filter_map(|it| it.with_digest(&digest)?.digest_tag());
    tags.map(|it| it.full().to_owned()).collect()
}

struct Build {
    cluster: ClusterHandle,
    leader: LeaderHandle,
    builders: Vec<Builder>,
    options: v1::BuildOptions,
    output: mpsc::Sender<Message>,
}

impl Build {
    async fn run(&self, context: Context, warnings: Vec<String>) {
        for warning in warnings {
            self.warn(warning).await;
        }
        for builder in &self.builders {
            let platform = v1::Platform::from(&builder.platform);
            self.send(&builder.node_name, Output::Begun(platform)).await;
        }

        let streams = join_all(self.builders.iter().map(|it| self.open(it))).await;
        let opened = streams.iter().flatten();
        let to_nodes = opened.map(|it| it.to_node.clone()).collect();

        let builds = self.builders.iter().zip(streams);
        let builds = builds.map(|(builder, stream)| self.follow(builder, stream));
        tokio::select! {
            _ = join_all(builds) => {}
            () = send_context(context, to_nodes) => {}
        }
    }

    async fn warn(&self, warning: String) {
        self.send("", Output::Warning(warning)).await;
    }

    async fn send(&self, node_name: &str, of: Output) {
        let response = v1::BuildImageResponse {
            node_name: node_name.to_owned(),
            of: Some(of),
        };
        // If the client has disconnected, the build is cancelled.
        drop(self.output.send(Ok(response)).await);
    }

    /// Starts the build on one node.
    async fn open(&self, builder: &Builder) -> StreamResult<NodeStream> {
        let names_platform = builder.is_emulated || self.builders.len() > 1;
        let platform = names_platform.then(|| v1::Platform::from(&builder.platform.normalized()));

        let given = self.options.base_images.iter();
        let given = given.filter_map(|it| it.reference.parse().ok());
        let base_images = join_all(given.map(|it| self.base_image(it, builder))).await;

        let request = Request::BuildImage(v1::BuildOptions {
            platform,
            base_images,
            ..self.options.clone()
        });
        self.cluster.streams().open(builder.node, request).await
    }

    /// Chooses the version of a base image: one that the cluster has, or else the registry's.
    async fn base_image(&self, given: ImageRef, builder: &Builder) -> v1::BaseImage {
        if self.options.pull || given.digest().is_some() {
            return self.with_login(&given);
        }

        let Some(version) = self.base_image_in_cluster(given.clone(), builder).await else {
            return self.with_login(&given);
        };

        let mut answers = RegistryAnswers::new();
        for image in BTreeSet::from_iter(version.lookups()) {
            let answer = versions::ask_registry(&self.cluster, image).await;
            answers.insert(image.clone(), answer);
        }

        let (image, warning) = version.choose(&answers);
        if let Some(warning) = warning.filter(|_| image.digest().is_some()) {
            self.warn(warning).await;
        }

        // A builder gets a login only for an image that the registry has.
        if answers.values().any(|it| it.digest().is_some()) || image.digest().is_none() {
            return self.with_login(&image);
        }
        v1::BaseImage {
            reference: image.to_string(),
            login: None,
        }
    }

    async fn base_image_in_cluster(
        &self,
        image: ImageRef,
        builder: &Builder,
    ) -> Option<ImageVersion> {
        let Builder { node, platform, .. } = builder.clone();

        let query = self.leader.query(move |leader| {
            image_versions::base_image(leader.state(), leader.reported(), &image, &platform, node)
        });
        query.await.ok()
    }

    fn with_login(&self, image: &ImageRef) -> v1::BaseImage {
        v1::BaseImage {
            reference: image.to_string(),
            login: registries::for_image(&self.cluster.state(), image),
        }
    }

    /// Forwards the output of a node and the result.
    async fn follow(&self, builder: &Builder, stream: StreamResult<NodeStream>) {
        let result = match stream {
            Ok(stream) => self.forward(builder, stream).await,
            Err(error) => Err(error),
        };

        let last_output = match result {
            Ok(image) => Output::Image(image),
            Err(error) => Output::Failure(error.to_string()),
        };
        self.send(&builder.node_name, last_output).await;
    }

    /// Forwards the output of a node. Returns the ID of the image.
    async fn forward(&self, builder: &Builder, mut stream: NodeStream) -> StreamResult<String> {
        loop {
            match stream.next().await? {
                Some(frame::Of::BuildOutput(text)) => {
                    self.send(&builder.node_name, Output::Output(text)).await;
                }
                Some(frame::Of::BuiltImage(image)) => return Ok(image),
                Some(_) | None => return Err(NodeStreamError::Unexpected),
            }
        }
    }
}

/// Sends the context to all nodes. The slowest one determines the speed. Returns only if the
/// context is incomplete.
async fn send_context(mut context: Context, nodes: Vec<ToNode>) {
    loop {
        match context.next().await {
            Some(ContextPart::Piece(piece)) => send_to_all(&nodes, frame::Of::Content(piece)).await,
            Some(ContextPart::Complete) => break,
            None => return,
        }
    }

    send_to_all(&nodes, frame::Of::Complete(v1::Empty {})).await;
    pending::<()>().await;
}

async fn send_to_all(nodes: &[ToNode], of: frame::Of) {
    let frame = v1::Frame { of: Some(of) };
    // This fails only if the node has ended its build.
    join_all(nodes.iter().map(|it| it.send(frame.clone()))).await;
}
