//! Builds the images of a stack before its deployment.

use crate::commands::build;
use crate::commands::login::RegistryAuthFlag;
use crate::error::CliError;
use crate::terminal::build_log::BuildDetail;
use crate::terminal::progress::Verbosity;
use clap::Args;
use client::Client;
use client::build::ImageBuild;
use client::stack::StackBuildOptions;
use common::formats::units::parse_bytes;
use common::image::ImageRef;
use compose::Loaded;
use compose::spec::BuildMode;

#[derive(Debug, Args)]
pub(super) struct BuildFlags {
    /// Build the images of all services with a `build:` section, even if their files are unchanged
    #[arg(long)]
    build: bool,
    /// Do not build any images
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Node to build on [default: one node for each CPU architecture]
    #[arg(long, value_name = "NODE", conflicts_with = "no_build")]
    build_on: Option<String>,
    /// Memory limit of each build step, such as 512m. Setting it switches from BuildKit to the
    /// classic builder
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, conflicts_with = "no_build")]
    build_memory: Option<u64>,
}

impl BuildFlags {
    pub(super) async fn due(
        &self,
        client: &Client,
        loaded: &Loaded,
    ) -> Result<Vec<ImageBuild>, CliError> {
        let mode = match (self.build, self.no_build) {
            (true, _) => BuildMode::Always,
            (false, true) => BuildMode::Never,
            (false, false) => BuildMode::Needed,
        };
        let options = StackBuildOptions {
            mode,
            node: self.build_on.clone(),
            memory_bytes: self.build_memory,
            replaces_foreign: false,
        };
        Ok(client.due_builds(loaded, &options).await?)
    }

    pub(super) async fn run(
        &self,
        client: &Client,
        loaded: &Loaded,
        registry_auth: &RegistryAuthFlag,
        verbosity: Verbosity,
    ) -> Result<(), CliError> {
        let images = self.due(client, loaded).await?;

        let bases: Vec<ImageRef> = images.iter().flat_map(ImageBuild::base_images).collect();
        registry_auth.apply(client, &bases).await?;

        let detail = match verbosity {
            Verbosity::Progress => BuildDetail::Complete,
            Verbosity::Quiet => BuildDetail::Hidden,
        };
        for image in images {
            build::build(client, image, detail).await?;
        }
        Ok(())
    }
}
