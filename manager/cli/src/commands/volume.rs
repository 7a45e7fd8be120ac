//! `skep volume …`: volumes, and the nodes that store their data.

use super::confirmation::ConfirmFlag;
use super::progress::POLL_INTERVAL;
use crate::args::filter::VolumeFilter;
use crate::args::objects::{InspectJson, Ls};
use crate::args::pairs::parse_label;
use crate::args::unsupported_flags::UnsupportedVolumeFlags;
use crate::error::CliError;
use crate::render::volumes;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::{Args, Subcommand};
use common::Name;
use common::volume::{VolumeKind, VolumeName};
use proto::v1::volume_holder::State;
use proto::v1::{self, VolumeHolder, VolumeView};
use std::time::Duration;
use tokio::time::Instant;

/// How long `volume rm` waits for the nodes.
const REMOVAL_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(super) enum VolumeCommand {
    /// Create a volume on a node; rarely needed, because services create their volumes
    Create(Create),
    /// Remove unused named volumes and their data (requires --all)
    Prune {
        /// Required, as a safeguard against deleting data by accident
        #[arg(long, short)]
        all: bool,
        /// Only remove matching volumes, for example label=test (keys: name, driver, label)
        #[arg(long = "filter", value_name = "KEY=VALUE")]
        filters: Vec<VolumeFilter>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        force: bool,
    },
    /// List volumes, bind mounts and devices, and the nodes that have them
    #[command(alias = "list", mut_arg("quiet", |it| it.help("Only print names")))]
    Ls(Ls<VolumeFilter>),
    /// Show detailed information about volumes
    Inspect(InspectJson),
    /// Change the node whose copy of a volume the tasks use; this copies no data
    #[command(after_help = "\
Examples:
  skep volume update --home rasp3 shop_data    # after you have copied the data to rasp3
  skep volume update --home rasp3 /srv/photos  # after you have moved the disk")]
    Update {
        /// Node on which the tasks that mount the volume run from now on
        #[arg(long, value_name = "NODE")]
        home: String,
        #[command(flatten)]
        confirm: ConfirmFlag,
        /// Name of the volume, as listed by `skep volume ls`
        #[arg(value_name = "VOLUME")]
        name: String,
    },
    /// Remove volumes and their data, unless a service uses them
    #[command(alias = "remove")]
    Rm {
        /// Only remove the copy on this node; a stray copy can be removed while services run
        #[arg(long = "node", value_name = "NODE")]
        nodes: Vec<String>,
        /// Do not wait until the nodes have deleted the data
        #[arg(long, short)]
        detach: bool,
        /// Do not fail if a volume does not exist
        #[arg(long, short)]
        force: bool,
        /// Remove the cluster's record of a volume whose node or disk is gone, even if a service
        /// uses it; the service can then start with a new, empty volume
        #[arg(long)]
        forget: bool,
        /// Name of a volume
        #[arg(value_name = "VOLUME", required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Create {
    /// Node that stores the data
    #[arg(long, default_value = "self")]
    node: String,
    /// Volume driver
    #[arg(long, short, default_value = "local")]
    driver: String,
    /// Driver option, such as type=tmpfs
    #[arg(long = "opt", short, value_name = "NAME=VALUE", value_parser = parse_label)]
    options: Vec<(String, String)>,
    /// Volume label
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    #[command(flatten)]
    unsupported: UnsupportedVolumeFlags,
    /// Name of the volume
    name: Name,
}

pub(super) async fn run(target: &Target, command: VolumeCommand) -> Result<(), CliError> {
    match command {
        VolumeCommand::Create(Create {
            node,
            driver,
            options,
            labels,
            name,
            ..
        }) => {
            let (options, labels) = (options.into_iter().collect(), labels.into_iter().collect());
            let request = v1::CreateVolumeRequest {
                name: name.to_string(),
                node,
                driver,
                options,
                labels,
            };
            warn_if_stale(target.control().await?.create_volume(request).await?);
            out::line(name.as_str())
        }
        VolumeCommand::Prune { all: false, .. } => {
            out::note("No anonymous volumes are left. Add --all to remove unused named volumes.");
            Ok(())
        }
        VolumeCommand::Prune { filters, force, .. } => prune(target, &filters, force).await,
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
        VolumeCommand::Update {
            home,
            confirm,
            name,
        } => {
            let send = async |is_confirmed| {
                let request = v1::UpdateVolumeRequest {
                    volume: name.clone(),
                    home: home.clone(),
                    is_confirmed,
                };
                Ok(warn_if_stale(
                    target.control().await?.update_volume(request).await?,
                ))
            };
            confirm.send(send).await?;
            out::line(&name)
        }
        VolumeCommand::Rm {
            nodes,
            detach,
            force,
            forget,
            mut names,
        } => {
            if force {
                let existing = find(target, Vec::new()).await?;
                names.retain(|name| existing.iter().any(|it| it.name == *name));
            }
            let request = v1::RemoveVolumesRequest {
                volumes: names.clone(),
                nodes,
                forget,
            };
            warn_if_stale(target.control().await?.remove_volumes(request).await?);
            if !detach && !forget {
                wait(target, &names).await?;
            }
            for name in names
                .iter()
                .map(VolumeName::new)
                .filter(|it| it.kind() == VolumeKind::Bind)
            {
                out::note(&format!(
                    "The files in {} stay: skep only forgets them.",
                    name.source()
                ));
            }
            out::lines(names.iter())
        }
    }
}

async fn prune(target: &Target, filters: &[VolumeFilter], force: bool) -> Result<(), CliError> {
    if filters.iter().any(|it| matches!(it, VolumeFilter::Node(_))) {
        let text = "prune removes a volume from all nodes: use `skep volume rm --node NODE`";
        return Err(CliError::Usage(text.to_owned()));
    }
    let all = find(target, Vec::new()).await?.into_iter().filter(is_named);
    let unused = all.filter(|it| it.services.is_empty() && volumes::matches(it, filters));
    let names: Vec<String> = unused.map(|it| it.name).collect();
    if names.is_empty()
        || !force && !out::confirm_prune(&format!("This deletes the data of {}", names.join(", ")))?
    {
        return Ok(());
    }
    let request = v1::RemoveVolumesRequest {
        volumes: names.clone(),
        ..Default::default()
    };
    warn_if_stale(target.control().await?.remove_volumes(request).await?);
    wait(target, &names).await?;
    out::lines(names.iter())
}

/// Whether Docker Engine stores it, unlike a bind mount or a device.
pub(super) fn is_named(volume: &VolumeView) -> bool {
    VolumeName::new(&volume.name).kind() == VolumeKind::Named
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
            left.iter()
                .for_each(|(volume, it)| out::note(&volumes::pending_removal(volume, it)));
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
