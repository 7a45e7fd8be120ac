//! `skep volume …`: named volumes, and the nodes that store their data.

use super::args::filter::VolumeFilter;
use super::args::objects::{InspectJson, Ls};
use super::{CliError, Target, out, progress::POLL_INTERVAL, render::volumes, warn_if_stale};
use clap::Subcommand;
use proto::v1::volume_holder::State;
use proto::v1::{self, VolumeHolder, VolumeView};
use std::time::Duration;
use tokio::time::Instant;

/// How long `volume rm` waits for the nodes.
const REMOVAL_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(super) enum VolumeCommand {
    /// List named volumes and the nodes that store them
    #[command(alias = "list", mut_arg("quiet", |it| it.help("Only print names")))]
    Ls(Ls<VolumeFilter>),
    /// Show detailed information about volumes
    Inspect(InspectJson),
    /// Remove volumes and their data, unless a service uses them
    #[command(alias = "remove")]
    Rm {
        /// Only remove the volume from this node
        #[arg(long = "node", value_name = "NODE")]
        nodes: Vec<String>,
        /// Do not wait until the nodes have deleted the data
        #[arg(long, short)]
        detach: bool,
        /// Do not fail if a volume does not exist
        #[arg(long, short)]
        force: bool,
        /// Give up a volume whose node or disk is gone, so that its service can start with a new,
        /// empty volume
        #[arg(long)]
        forget: bool,
        /// Name of a volume
        #[arg(value_name = "VOLUME", required = true)]
        names: Vec<String>,
    },
}

pub(super) async fn run(target: &Target, command: VolumeCommand) -> Result<(), CliError> {
    match command {
        VolumeCommand::Ls(given) => {
            let mut found = find(target, Vec::new()).await?;
            found.retain(|it| volumes::matches(it, &given.filters));
            if given.quiet {
                return out::lines(found.iter().map(|it| &it.name));
            }
            out::write(volumes::list(&found).render(&given.format)?)
        }
        VolumeCommand::Inspect(given) => {
            out::write(volumes::inspect(&find(target, given.names).await?).render(&given.format)?)
        }
        VolumeCommand::Rm { nodes, detach, force, forget, mut names } => {
            if force {
                let existing = find(target, Vec::new()).await?;
                names.retain(|name| existing.iter().any(|it| it.name == *name));
            }
            let request = v1::RemoveVolumesRequest { volumes: names.clone(), nodes, forget };
            warn_if_stale(target.control().await?.remove_volumes(request).await?);
            if !detach && !forget {
                wait(target, &names).await?;
            }
            out::lines(names.iter())
        }
    }
}

pub(super) async fn find(target: &Target, names: Vec<String>) -> Result<Vec<VolumeView>, CliError> {
    let request = v1::ListVolumesRequest { volumes: names };
    let answer = warn_if_stale(target.control().await?.list_volumes(request).await?);
    Ok(answer.volumes)
}

/// Prints the nodes that have not deleted the volumes in time. This is not a failure, because they
/// delete them later.
async fn wait(target: &Target, names: &[String]) -> Result<(), CliError> {
    let deadline = Instant::now() + REMOVAL_LIMIT;
    loop {
        let volumes = find(target, Vec::new()).await?;
        let requested = volumes.iter().filter(|it| names.contains(&it.name));
        let left: Vec<(&VolumeView, &VolumeHolder)> = requested
            .flat_map(|volume| volume.holders.iter().map(move |it| (volume, it)))
            .filter(|(_, it)| it.state() == State::Leaving)
            .collect();
        if left.is_empty() {
            return Ok(());
        }
        let all_are_down = left.iter().all(|(_, it)| it.node_down);
        if all_are_down || Instant::now() >= deadline {
            left.iter().for_each(|(volume, it)| out::note(&volumes::pending_removal(volume, it)));
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
