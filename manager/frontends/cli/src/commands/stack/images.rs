//! `skep pull` and `skep build`: get the images of a project, without deploying it.

use super::compose_files::{ProjectFlags, load};
use crate::commands::backup::with_progress;
use crate::commands::build;
use crate::error::CliError;
use crate::render::progress::Mark;
use crate::terminal::build_log::BuildDetail;
use crate::terminal::out;
use clap::Args;
use client::Client;
use client::stack::StackBuildOptions;
use common::container::ImageShare;
use compose::spec::BuildMode;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Debug, Args)]
pub(crate) struct Pull {
    #[command(flatten)]
    project: ProjectFlags,
    /// Do not show progress
    #[arg(long, short)]
    quiet: bool,
    /// Name of a service [default: all services that aren't built]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Build {
    #[command(flatten)]
    project: ProjectFlags,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Node to build on [default: one node for each CPU architecture]
    #[arg(long, value_name = "NODE")]
    build_on: Option<String>,
    /// Do not show the output of the builds
    #[arg(long, short)]
    quiet: bool,
    /// Only for the error that points to `skep image build`
    #[arg(long, short, hide = true)]
    tag: Vec<String>,
    /// Name of a service [default: all services with a `build` section]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// As with `docker compose pull`, the images arrive on this machine. A deployment from here then
/// prefers them to the versions that the services have.
pub(super) async fn pull(client: &Client, given: &Pull) -> Result<(), CliError> {
    let loaded = load(&given.project.select(client), &given.services)?;
    let Some(node) = client.own_node().await? else {
        return Err(CliError::failed(
            "this machine is not a node, so it can't hold the images\n  To pull and roll them out \
             in one step: skep up --pull",
        ));
    };

    let mut containers = BTreeMap::new();
    for (name, service) in loaded.project.services.iter() {
        let container = &service.task.container;
        let is_wanted = given.services.is_empty() || given.services.contains(name);
        let may_pull = matches!(
            container.missing_image_source(),
            Some(ImageShare::Prefer | ImageShare::Never)
        );

        if is_wanted && may_pull && service.build.is_none() {
            containers.insert(container.image.as_given(), container);
        }
    }

    let mut failures = 0;
    for (image, container) in containers {
        let pulling = client.pull_image(node, container);
        match with_progress(&format!("pulling {image}"), pulling).await {
            Ok(()) if given.quiet => {}
            Ok(()) => out::line(&format!("  {} {image}", Mark::Done))?,
            Err(error) => {
                out::note(&format!("  {} {image}  {error}", Mark::Failed));
                failures += 1;
            }
        }
    }

    if failures > 0 {
        return Err(CliError::failed("not all images could be pulled"));
    }
    Ok(())
}

pub(super) async fn build(client: &Client, given: &Build) -> Result<(), CliError> {
    let is_path = |it: &String| it == "." || Path::new(it).components().count() > 1;
    if !given.tag.is_empty() || given.services.iter().any(is_path) {
        return Err(CliError::usage(
            "`skep build` builds the services of a Compose file\n  To build a directory: skep \
             image build -t NAME DIRECTORY",
        ));
    }

    let loaded = load(&given.project.select(client), &given.services)?;
    let options = StackBuildOptions {
        mode: BuildMode::Always,
        node: given.build_on.clone(),
        ..StackBuildOptions::default()
    };
    let mut images = client.due_builds(&loaded, &options).await?;

    // The loader also selects their dependencies, and a new image would replace those too.
    if !given.services.is_empty() {
        let named = given
            .services
            .iter()
            .filter_map(|it| loaded.project.services.get(it));
        let tags = Vec::from_iter(named.map(|it| &it.task.container.image));
        images.retain(|image| image.options.tags.iter().any(|it| tags.contains(&it)));
    }
    if images.is_empty() {
        out::note("There is nothing to build, because no service has a `build` section.");
    }

    let detail = if given.quiet {
        BuildDetail::Hidden
    } else {
        BuildDetail::Complete
    };
    for mut image in images {
        image.options.no_cache |= given.no_cache;
        image.options.pull |= given.pull;
        build::build(client, image, detail).await?;
    }
    Ok(())
}
