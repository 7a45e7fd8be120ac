//! Image builds: passes the context on to the nodes, and their output to the client.
//! `manager_core::features::builders` chooses the nodes.

use crate::cluster::leader::LeaderHandle;
use crate::cluster::node_streams::{NodeStream, NodeStreamError, StreamResult, ToNode};
use crate::features::images::reports as image_reports;
use crate::features::images::versions::{ask_registry, record_builds};
use crate::grpc::Reply;
use crate::grpc::handlers::control::resolve;
use crate::grpc::handlers::registries;
use crate::manager::Manager;
use crate::raft::ProposeError;
use common::NodeId;
use common::image::platform::Platform;
use common::image::{ImageRef, build_digest};
use futures_util::future::join_all;
use manager_core::features::builders::{self, BuildTarget, Builder, Builders};
use manager_core::requests::image_versions;
use proto::v1;
use proto::v1::build_image_request::Of as Input;
use proto::v1::build_image_response::Of as Output;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use runtime::supervisor::OnFailure;
use std::convert::Infallible;
use std::future::pending;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Messages queued for the client. If the queue is full, the nodes wait.
const OUTPUT_MAX: usize = 64;

pub(crate) type BuildStream = ReceiverStream<Result<v1::BuildImageResponse, Status>>;

/// Builds until the client disconnects. Then the nodes cancel their builds.
pub(crate) async fn build(
    manager: &Manager,
    mut input: Streaming<v1::BuildImageRequest>,
    contacted: Option<NodeId>,
) -> Reply<BuildStream> {
    let Some(Input::Start(start)) = input.message().await?.and_then(|it| it.of) else {
        return Err(Status::invalid_argument(
            "a build must begin with its options",
        ));
    };
    let mut options = start.options.unwrap_or_default();
    let images: Result<Vec<ImageRef>, _> = options.tags.iter().map(|it| it.parse()).collect();
    let images = images.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let platforms = start.platforms.into_iter().map(Platform::try_from);
    let target = BuildTarget {
        image: images.first().cloned(),
        platforms: platforms.collect::<Result<_, _>>()?,
        node: Some(resolve(&start.node, contacted)).filter(|it| !it.is_empty()),
    };
    let leader = manager.leader().ok_or(ProposeError::NotLeader)?;
    image_reports::refresh(manager).await;
    let chosen = leader
        .query(move |leader| builders::choose(leader.state(), leader.reported(), &target))
        .await?;
    let Builders { builders, warnings } =
        chosen.map_err(|error| Status::failed_precondition(error.to_string()))?;
    if builders.len() > 1 {
        // With a common digest, a service can use the images for all platforms.
        let digest = build_digest(runtime::clock::seed());
        let tags = images
            .iter()
            .filter_map(|it| it.with_digest(&digest)?.digest_tag());
        options.tags.extend(tags.map(|it| it.full().to_owned()));
    }
    let (output, receiver) = mpsc::channel(OUTPUT_MAX);
    let build = Build {
        manager: manager.clone(),
        leader,
        options,
        output,
    };
    manager
        .scope
        .spawn("image build", OnFailure::Log, async move {
            let run = Box::pin(build.run(input, &builders, warnings));
            tokio::select! {
                () = run => {}
                () = build.output.closed() => {}
                () = build.manager.without_leadership() => {
                    // The queue is full only if the client does not read.
                    drop(build.output.try_send(Err(ProposeError::NotLeader.into())));
                }
            }
            Ok::<(), Infallible>(())
        });
    Ok(ReceiverStream::new(receiver))
}

struct Build {
    manager: Manager,
    leader: LeaderHandle,
    options: v1::BuildOptions,
    output: mpsc::Sender<Result<v1::BuildImageResponse, Status>>,
}

impl Build {
    async fn run(
        &self,
        input: Streaming<v1::BuildImageRequest>,
        builders: &[Builder],
        warnings: Vec<String>,
    ) {
        for warning in warnings {
            self.send("", Output::Warning(warning)).await;
        }
        for builder in builders {
            let platform = v1::Platform::from(&builder.platform);
            self.send(&builder.node_name, Output::Begun(platform)).await;
        }
        let streams = join_all(builders.iter().map(|it| self.open(it, builders.len()))).await;
        let nodes = streams
            .iter()
            .flatten()
            .map(|it| it.to_node.clone())
            .collect();
        let builds = builders.iter().zip(streams);
        let builds = join_all(builds.map(|(builder, stream)| self.follow(builder, stream)));
        let successes = tokio::select! {
            successes = builds => successes,
            () = send_context(input, nodes) => return,
        };
        if successes.contains(&false) {
            return;
        }

        let nodes = builders.iter().map(|it| it.node).collect();
        if let Err(status) = record_builds(&self.manager, &self.options.tags, nodes).await {
            self.send("", Output::Warning(status.message().to_owned()))
                .await;
        }
    }

    async fn send(&self, node_name: &str, of: Output) {
        let response = v1::BuildImageResponse {
            node_name: node_name.to_owned(),
            of: Some(of),
        };
        // If the client has disconnected, the build is cancelled.
        drop(self.output.send(Ok(response)).await);
    }

    async fn open(&self, builder: &Builder, builders: usize) -> StreamResult<NodeStream> {
        let is_named = builder.is_emulated || builders > 1;
        let platform = is_named.then(|| v1::Platform::from(&builder.platform.normalized()));
        let given = self
            .options
            .base_images
            .iter()
            .filter_map(|it| it.reference.parse().ok());
        let base_images = join_all(given.map(|it| self.base_image(it, builder))).await;
        let options = v1::BuildOptions {
            platform,
            base_images,
            ..self.options.clone()
        };
        self.manager
            .streams
            .open(builder.node, Request::BuildImage(options))
            .await
    }

    async fn base_image(&self, given: ImageRef, builder: &Builder) -> v1::BaseImage {
        let image = given.clone();
        let chosen = builder.clone();
        let tags = self.options.tags.iter().filter_map(|it| it.parse().ok());
        let tags: Vec<ImageRef> = tags.collect();
        let newest = self.leader.query(move |leader| {
            image_versions::base_image(
                leader.state(),
                leader.reported(),
                &image,
                chosen.node,
                &chosen.platform,
                &tags,
            )
        });
        let image = match newest.await {
            _ if self.options.pull || given.digest().is_some() => given,
            Ok(Some(image)) => {
                return v1::BaseImage {
                    reference: image.to_string(),
                    login: None,
                };
            }
            // With the registry's digest, copies of the image do not look like local builds.
            Ok(None) | Err(_) => {
                let digest = ask_registry(&self.manager, &given)
                    .await
                    .unwrap_or_default();
                given.with_digest(&digest).unwrap_or(given)
            }
        };
        let login = registries::for_image(&self.manager, &image);
        v1::BaseImage {
            reference: image.to_string(),
            login,
        }
    }

    /// Forwards the output of a node and the result. Returns whether the node has built the image.
    async fn follow(&self, builder: &Builder, stream: StreamResult<NodeStream>) -> bool {
        let result = match stream {
            Ok(stream) => self.forward(builder, stream).await,
            Err(error) => Err(error),
        };
        let is_built = result.is_ok();

        let result = match result {
            Ok(image) => Output::Image(image),
            Err(error) => Output::Failure(error.to_string()),
        };
        self.send(&builder.node_name, result).await;
        is_built
    }

    /// Returns the ID of the image.
    async fn forward(&self, builder: &Builder, mut stream: NodeStream) -> StreamResult<String> {
        while let Some(frame) = stream.next().await? {
            if let frame::Of::BuiltImage(image) = frame {
                return Ok(image);
            }
            let frame::Of::BuildOutput(text) = frame else {
                break;
            };
            self.send(&builder.node_name, Output::Output(text)).await;
        }
        Err(NodeStreamError::Unexpected)
    }
}

/// Sends the context to all nodes. The slowest one determines the speed. Returns only if the
/// context is incomplete.
async fn send_context(mut input: Streaming<v1::BuildImageRequest>, nodes: Vec<ToNode>) {
    loop {
        match input.message().await.map(|it| it.map(|it| it.of)) {
            Ok(Some(Some(Input::Context(piece)))) => {
                send_to_all(&nodes, frame::Of::Content(piece)).await;
            }
            Ok(Some(Some(Input::Complete(v1::Empty {})))) => break,
            Ok(Some(Some(Input::Start(_)) | None) | None) | Err(_) => return,
        }
    }
    send_to_all(&nodes, frame::Of::Complete(v1::Empty {})).await;
    pending::<()>().await;
}

async fn send_to_all(nodes: &[ToNode], of: frame::Of) {
    let frame = v1::Frame { of: Some(of) };
    // This fails only if the node has ended its build.
    join_all(nodes.iter().map(|it| it.send(Ok(frame.clone())))).await;
}
