//! Builds the images of a stack before its deployment.

use crate::build::{self, BuildLog, Context, Dockerfile};
use crate::progress::Verbosity;
use crate::{CliError, Target, out, warn_if_stale};
use clap::Args;
use common::image::ImageRef;
use compose::Loaded;
use compose::model::Build;
use compose::spec::{BuildMode, DueBuild};
use proto::v1;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, Args)]
pub(super) struct BuildFlags {
    /// Build the images of all services with a `build:` section, even if they already exist
    #[arg(long)]
    build: bool,
    /// Do not build any images
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
}

impl BuildFlags {
    pub(super) async fn run(
        self,
        target: &Target,
        loaded: &Loaded,
        verbosity: Verbosity,
    ) -> Result<(), CliError> {
        let mode = match (self.build, self.no_build) {
            (true, _) => BuildMode::Always,
            (false, true) => BuildMode::Never,
            (false, false) => BuildMode::Missing,
        };
        if loaded.project.services.values().all(|it| it.build.is_none()) {
            return Ok(());
        }
        let nodes = target.control().await?.list_nodes(v1::ListNodesRequest::default()).await?;
        let images = warn_if_stale(nodes).nodes.into_iter().flat_map(|it| it.images);
        let existing: BTreeSet<String> = images.collect();
        let builds = compose::spec::builds(loaded, mode, &existing);
        for image in builds.pulled {
            let text = "is on no node, so the nodes pull it; `--build` builds it instead";
            out::note(&format!("Image {image} {text}"));
        }
        for DueBuild { image, build } in builds.due {
            let is_printed = verbosity == Verbosity::Progress;
            let log = if is_printed { BuildLog::Complete } else { BuildLog::Hidden };
            if is_printed {
                out::line(&format!("Building {image}"))?;
            }
            build::send(target, start(image, build), &context(build)?, log).await?;
        }
        Ok(())
    }
}

fn context(build: &Build) -> Result<Context, CliError> {
    let dockerfile = match &build.dockerfile_inline {
        Some(text) => Dockerfile::Text(text.clone().into_bytes()),
        None => Dockerfile::File(build.dockerfile.as_ref().map(|it| build.context.join(it))),
    };
    Context::open(&build.context, dockerfile)
}

fn start(image: &ImageRef, build: &Build) -> v1::BuildStart {
    let tags = [image].into_iter().chain(&build.tags);
    let options = v1::BuildOptions {
        tags: tags.map(ToString::to_string).collect(),
        arguments: build.args.clone(),
        labels: build.labels.clone(),
        target: build.target.clone().unwrap_or_default(),
        network: build.network.clone().unwrap_or_default(),
        no_cache: build.no_cache,
        pull: build.pull,
        ..v1::BuildOptions::default()
    };
    v1::BuildStart {
        options: Some(options),
        platforms: build.platforms.iter().map(v1::Platform::from).collect(),
        node: String::new(),
    }
}
