//! Builds the images of a stack before its deployment.

use crate::commands::build::{self, BuildLog, Context, Dockerfile};
use crate::commands::login::RegistryAuthFlag;
use crate::commands::progress::Verbosity;
use crate::error::CliError;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::Args;
use common::formats::units::parse_bytes;
use common::image::ImageRef;
use compose::Loaded;
use compose::model::Build;
use compose::spec::{BuildMode, DueBuild};
use proto::v1;
use std::collections::BTreeSet;

#[derive(Debug, Args)]
pub(super) struct BuildFlags {
    /// Build the images of all services with a `build:` section, even if they already exist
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
    pub(super) async fn run(
        self,
        target: &Target,
        loaded: &Loaded,
        registry_auth: &RegistryAuthFlag,
        verbosity: Verbosity,
    ) -> Result<(), CliError> {
        let mode = match (self.build, self.no_build) {
            (true, _) => BuildMode::Always,
            (false, true) => BuildMode::Never,
            (false, false) => BuildMode::Missing,
        };
        if loaded
            .project
            .services
            .values()
            .all(|it| it.build.is_none())
        {
            return Ok(());
        }
        let request = v1::ListImagesRequest {
            only_available: true,
            ..Default::default()
        };
        let listed = target.control().await?.list_images(request).await?;
        let images = warn_if_stale(listed)
            .images
            .into_iter()
            .flat_map(|it| it.image);
        let existing: BTreeSet<String> = images.flat_map(|it| it.references).collect();
        let builds = compose::spec::builds(loaded, mode, &existing);
        for image in builds.pulled {
            let text = "is on no node, so the nodes pull it; `--build` builds it instead";
            out::note(&format!("Image {image} {text}"));
        }
        let pending = builds
            .due
            .into_iter()
            .map(|it| Ok((it, context(it.build)?)));
        let mut pending = pending.collect::<Result<Vec<_>, CliError>>()?;
        let bases: Vec<ImageRef> = pending.iter().flat_map(base_images).collect();
        registry_auth.apply(target, bases.iter()).await?;
        while !pending.is_empty() {
            let (due, context) = pending.remove(next_build(&pending));
            let is_printed = verbosity == Verbosity::Progress;
            let log = if is_printed {
                BuildLog::Complete
            } else {
                BuildLog::Hidden
            };
            build::send(target, start(due, &self), &context, log).await?;
        }
        Ok(())
    }
}

/// The first build that is not `FROM` the image of another one.
fn next_build(pending: &[(DueBuild<'_>, Context)]) -> usize {
    let is_pending = |base: &ImageRef| {
        let mut tags = pending
            .iter()
            .flat_map(|(it, _)| it.build.tags.iter().chain([it.image]));
        tags.any(|it| it.full() == base.full())
    };
    pending
        .iter()
        .position(|it| !base_images(it).iter().any(is_pending))
        .unwrap_or_default()
}

fn base_images((DueBuild { build, .. }, context): &(DueBuild<'_>, Context)) -> BTreeSet<ImageRef> {
    context.base_images(&build.args, build.target.as_deref().unwrap_or_default())
}

fn context(build: &Build) -> Result<Context, CliError> {
    let dockerfile = match &build.dockerfile_inline {
        Some(text) => Dockerfile::Text(text.clone().into_bytes()),
        None => Dockerfile::File(build.dockerfile.as_ref().map(|it| build.context.join(it))),
    };
    Context::open(&build.context, dockerfile)
}

fn start(
    DueBuild {
        image,
        build,
        platform,
    }: DueBuild<'_>,
    flags: &BuildFlags,
) -> v1::BuildStart {
    let tags = [image].into_iter().chain(&build.tags);
    let options = v1::BuildOptions {
        tags: tags.map(ToString::to_string).collect(),
        arguments: build.args.clone(),
        labels: build.labels.clone(),
        target: build.target.clone().unwrap_or_default(),
        network: build.network.clone().unwrap_or_default(),
        no_cache: build.no_cache,
        pull: build.pull,
        memory_bytes: flags.build_memory.unwrap_or_default(),
        ..v1::BuildOptions::default()
    };
    let default = platform.filter(|_| build.platforms.is_empty());
    v1::BuildStart {
        options: Some(options),
        platforms: build
            .platforms
            .iter()
            .chain(default)
            .map(v1::Platform::from)
            .collect(),
        node: flags.build_on.clone().unwrap_or_default(),
    }
}
