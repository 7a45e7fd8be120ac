//! `skep image build`: builds an image on the nodes.

use crate::args::build_secret::parse_build_secret;
use crate::args::pairs::{EnvVar, parse_env, parse_label};
use crate::error::CliError;
use crate::terminal::build_log::{BuildDetail, BuildLog};
use clap::Args;
use client::Client;
use client::build::{BuildOptions, BuildSource, Context, Dockerfile, ImageBuild};
use common::formats::units::parse_bytes;
use common::image::ImageRef;
use common::image::platform::Platform;
use common::secret::Secret;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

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
    /// Secret for `RUN --mount=type=secret`: id=NAME,src=FILE or id=NAME,env=VARIABLE
    #[arg(long = "secret", value_name = "SECRET", value_parser = parse_build_secret)]
    secrets: Vec<(String, Secret)>,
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

pub(super) async fn run(client: &Client, given: Build) -> Result<(), CliError> {
    let dockerfile = match given.file {
        Some(path) if path == Path::new(STANDARD_INPUT) => read_dockerfile()?,
        path => Dockerfile::File(path),
    };
    let source = BuildSource::Directory(Context::open(&given.context, dockerfile)?);

    let options = BuildOptions {
        tags: given.tags,
        arguments: given.arguments.into_iter().filter_map(argument).collect(),
        labels: given.labels.into_iter().collect(),
        target: given.target,
        network: given.network,
        platforms: given.platforms,
        no_cache: given.no_cache,
        pull: given.pull,
        node: given.build_on,
        memory_bytes: given.memory,
        secrets: given.secrets.into_iter().collect(),
    };
    let detail = if given.quiet {
        BuildDetail::ImageIds
    } else {
        BuildDetail::Complete
    };

    build(client, ImageBuild { source, options }, detail).await
}

/// Prints the output until the image is built on all chosen nodes.
pub(super) async fn build(
    client: &Client,
    image: ImageBuild,
    detail: BuildDetail,
) -> Result<(), CliError> {
    let mut log = BuildLog::new(detail, &image.options.tags);

    let mut build = client.build_image(image).await?;
    while let Some(event) = build.next().await? {
        log.print(event)?;
    }
    Ok(())
}

fn read_dockerfile() -> Result<Dockerfile, CliError> {
    let mut text = Vec::new();
    io::stdin()
        .read_to_end(&mut text)
        .map_err(|it| CliError::unreadable("standard input", it))?;
    Ok(Dockerfile::Text(text))
}

/// Returns the name and the value. A variable that the shell does not have is left out.
fn argument(variable: EnvVar) -> Option<(String, String)> {
    match variable {
        EnvVar::Value { name, value } => Some((name, value)),
        EnvVar::Inherited { name } => std::env::var(&name).ok().map(|value| (name, value)),
    }
}
