//! `skep image …`: the images of all nodes.

use super::build;
use crate::args::filter::ImageFilter;
use crate::args::objects::{InspectJson, Ls};
use crate::error::CliError;
use crate::render::images::{self, Width};
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::{Client, Force, PrunedImages};
use common::status::image::RemovedImages;

#[derive(Debug, Subcommand)]
pub(super) enum ImageCommand {
    /// Build an image from a Dockerfile on the nodes of the cluster
    Build(Box<build::Build>),
    /// List the images of all nodes, and the services that use them
    #[command(alias = "list", mut_arg("quiet", |it| it.help("Only print image IDs")))]
    Ls(ListImages),
    /// Show detailed information about images
    Inspect(InspectJson),
    /// Remove images from all nodes
    ///
    /// Without --force, it refuses to remove an image that is in use or needed for a rollback.
    #[command(alias = "remove")]
    Rm {
        /// Remove images even if a service, a stopped container or a rollback needs them
        #[arg(long, short)]
        force: bool,
        /// Name or ID of an image
        #[arg(value_name = "IMAGE", required = true)]
        names: Vec<String>,
    },
    /// Remove unused images from all nodes
    ///
    /// Without --all, this removes only untagged images, and images that skep downloaded for a
    /// service that no longer uses them. Images that are needed for a rollback are always kept.
    Prune {
        /// Also remove unused images that you have built, loaded, or pulled with `docker pull`
        #[arg(long, short)]
        all: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct ListImages {
    #[command(flatten)]
    list: Ls<ImageFilter>,
    /// Do not truncate image IDs
    #[arg(long)]
    no_trunc: bool,
}

pub(super) async fn run(client: &Client, command: ImageCommand) -> Result<(), CliError> {
    match command {
        ImageCommand::Build(given) => Box::pin(build::run(client, *given)).await,
        ImageCommand::Ls(given) => list(client, given).await,
        ImageCommand::Inspect(given) => {
            let found = client.images(&given.names).await?.value;
            out::write(images::inspect(&found).render(&given.format)?)
        }
        ImageCommand::Rm { force, names } => {
            let nodes = client.remove_images(&names, Force::from(force)).await?;

            out::lines(images::removed(&nodes))?;
            check_failures(&nodes)
        }
        ImageCommand::Prune { all, force } => {
            let which = if all {
                PrunedImages::All
            } else {
                PrunedImages::FromSkep
            };
            prune(client, which, force).await
        }
    }
}

pub(super) async fn list(client: &Client, given: ListImages) -> Result<(), CliError> {
    let answer = client.images(&[]).await?;
    let mut found = answer.value;
    found.retain(|it| images::matches(it, &given.list.filters));

    let width = if given.no_trunc {
        Width::Full
    } else {
        Width::Truncated
    };
    if given.list.quiet {
        return out::lines(found.iter().map(|it| images::version(it, width)));
    }
    out::write(images::list(&found, answer.now, width).render(&given.list.format)?)
}

async fn prune(client: &Client, which: PrunedImages, force: bool) -> Result<(), CliError> {
    let description = match which {
        PrunedImages::All => "all images",
        PrunedImages::FromSkep => "all images from skep",
    };
    let warning = format!("This removes {description} that no container or service uses");
    if !force && !out::confirm_prune(&warning)? {
        return Ok(());
    }

    let nodes = client.prune_images(which).await?;
    out::write(images::pruned(&nodes))?;
    check_failures(&nodes)
}

fn check_failures(nodes: &[RemovedImages]) -> Result<(), CliError> {
    let mut failures = Vec::new();
    for node in nodes {
        for failure in &node.failures {
            failures.push(format!("{}: {failure}", node.node_name));
        }
    }

    if !failures.is_empty() {
        return Err(CliError::Failed(failures.join("; ")));
    }
    Ok(())
}
