//! `skep build`: builds an image on the nodes.

mod context;

pub(super) use context::{Context, Dockerfile};

use crate::args::pairs::{EnvVar, parse_env, parse_label};
use crate::error::CliError;
use crate::target::Target;
use crate::terminal::out;
use clap::Args;
use common::formats::units::parse_bytes;
use common::image::ImageRef;
use common::image::platform::Platform;
use proto::v1;
use proto::v1::{build_image_request, build_image_response::Of};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Pieces of the context that wait for the daemon.
const PIECES_MAX: usize = 4;
const STANDARD_INPUT: &str = "-";

#[derive(Debug, Args)]
#[command(next_display_order = None)]
pub(super) struct Build {
    /// Name of the image, such as shop/web:2
    #[arg(long = "tag", short, value_name = "NAME")]
    tags: Vec<ImageRef>,
    /// Path of the Dockerfile, or - for standard input [default: Dockerfile in the context]
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Value for an ARG of the Dockerfile; NAME alone takes the value from your shell
    #[arg(long = "build-arg", value_name = "NAME=VALUE", value_parser = parse_env)]
    arguments: Vec<EnvVar>,
    /// Add a label to the image
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Stop after this build stage
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Platforms of the image, such as linux/arm64 [default: those of all active nodes]
    #[arg(long = "platform", value_name = "PLATFORM", value_delimiter = ',')]
    platforms: Vec<Platform>,
    /// Network of the build steps: default, host or none
    #[arg(long, value_name = "NETWORK")]
    network: Option<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Node to build on [default: one node for each CPU architecture]
    #[arg(long, value_name = "NODE")]
    build_on: Option<String>,
    /// Memory limit of each build step, such as 512m. Setting it switches from BuildKit to the
    /// classic builder
    #[arg(long, short, value_name = "SIZE", value_parser = parse_bytes)]
    memory: Option<u64>,
    /// Only print the image ID
    #[arg(long, short)]
    quiet: bool,
    /// Directory with the files for the image
    context: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BuildLog {
    Complete,
    /// Only the IDs of the images.
    ImageIds,
    Hidden,
}

pub(super) async fn run(target: &Target, given: Build) -> Result<(), CliError> {
    let dockerfile = match &given.file {
        Some(path) if path == Path::new(STANDARD_INPUT) => {
            let mut text = Vec::new();
            let read = std::io::stdin().lock().read_to_end(&mut text);
            read.map_err(|it| CliError::unreadable(Path::new("standard input"), &it))?;
            Dockerfile::Text(text)
        }
        path => Dockerfile::File(path.clone()),
    };
    let context = Context::open(&given.context, dockerfile)?;
    let log = if given.quiet {
        BuildLog::ImageIds
    } else {
        BuildLog::Complete
    };
    send(target, start(given), &context, log).await
}

fn start(given: Build) -> v1::BuildStart {
    let argument = |it: EnvVar| match it {
        EnvVar::Value { name, value } => Some((name, value)),
        EnvVar::Inherited { name } => std::env::var(&name).ok().map(|value| (name, value)),
    };
    let options = v1::BuildOptions {
        tags: given.tags.iter().map(ToString::to_string).collect(),
        arguments: given.arguments.into_iter().filter_map(argument).collect(),
        labels: given.labels.into_iter().collect(),
        target: given.target.unwrap_or_default(),
        network: given.network.unwrap_or_default(),
        no_cache: given.no_cache,
        pull: given.pull,
        memory_bytes: given.memory.unwrap_or_default(),
        ..v1::BuildOptions::default()
    };
    v1::BuildStart {
        options: Some(options),
        platforms: given.platforms.iter().map(v1::Platform::from).collect(),
        node: given.build_on.unwrap_or_default(),
    }
}

/// Sends the context, and prints the output until the image is built on all chosen nodes.
pub(super) async fn send(
    target: &Target,
    mut start: v1::BuildStart,
    context: &Context,
    log: BuildLog,
) -> Result<(), CliError> {
    let options = start.options.get_or_insert_default();
    options.dockerfile.clone_from(&context.dockerfile);
    let used = context.base_images(&options.arguments, &options.target);
    let base_image = |it: &ImageRef| v1::BaseImage {
        reference: it.to_string(),
        login: None,
    };
    options.base_images = used.iter().map(base_image).collect();
    let tags = options.tags.join(", ");
    let (pieces, requests) = mpsc::channel(PIECES_MAX);
    let start = v1::BuildImageRequest {
        of: Some(build_image_request::Of::Start(start)),
    };
    pieces.try_send(start).expect("the queue is new");
    let output = target
        .control()
        .await?
        .build_image(ReceiverStream::new(requests))
        .await?;
    let printed = Progress {
        log,
        tags,
        nodes: Vec::new(),
    }
    .print(output.into_inner());
    tokio::pin!(printed);
    tokio::select! {
        printed = &mut printed => printed,
        sent = context.send(pieces) => {
            // An incomplete context cancels the build.
            sent?;
            printed.await
        }
    }
}

struct Progress {
    log: BuildLog,
    /// The names of the image.
    tags: String,
    /// The nodes that build the image, and the platform of each.
    nodes: Vec<(String, String)>,
}

impl Progress {
    async fn print(
        mut self,
        mut output: Streaming<v1::BuildImageResponse>,
    ) -> Result<(), CliError> {
        let (mut built, mut failures) = (0, Vec::new());
        while let Some(v1::BuildImageResponse { node_name, of }) = output.message().await? {
            match of {
                Some(Of::Begun(platform)) => {
                    let platform = Platform::try_from(platform)?.to_string();
                    if self.log == BuildLog::Complete {
                        let name = if self.tags.is_empty() {
                            "an image"
                        } else {
                            &self.tags
                        };
                        out::line(&format!("Building {name} for {platform} on {node_name}"))?;
                    }
                    self.nodes.push((node_name, platform));
                }
                Some(Of::Output(text)) => self.print_text(&node_name, &text)?,
                Some(Of::Image(image)) => {
                    built += 1;
                    self.print_image(&node_name, &image)?;
                }
                Some(Of::Failure(reason)) => failures.push(format!("{node_name}: {reason}")),
                Some(Of::Warning(text)) => out::warning(&text),
                None => {}
            }
        }
        if !failures.is_empty() {
            let failures = failures.join("; ");
            return Err(CliError::Failed(format!(
                "cannot build the image on {failures}"
            )));
        }
        if built < self.nodes.len() {
            return Err(CliError::Failed("the build was interrupted".to_owned()));
        }
        Ok(())
    }

    fn print_text(&self, node: &str, text: &str) -> Result<(), CliError> {
        match (self.log, self.nodes.len()) {
            (BuildLog::ImageIds | BuildLog::Hidden, _) => Ok(()),
            (BuildLog::Complete, 0 | 1) => out::write(text),
            (BuildLog::Complete, _) => out::lines(text.lines().map(|it| format!("{node}: {it}"))),
        }
    }

    fn print_image(&self, node: &str, image: &str) -> Result<(), CliError> {
        match self.log {
            BuildLog::Complete => {}
            BuildLog::ImageIds => return out::line(image),
            BuildLog::Hidden => return Ok(()),
        }
        let name = if self.tags.is_empty() {
            image
        } else {
            self.tags.as_str()
        };
        let platform = self
            .nodes
            .iter()
            .find(|it| it.0 == node)
            .map_or("", |it| it.1.as_str());
        out::line(&format!("Built {name} for {platform} on {node}"))
    }
}
