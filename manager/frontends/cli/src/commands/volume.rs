//! `skep volume …`: volumes, and the nodes that store their data.

pub(super) mod moves;

use super::confirmation::{ConfirmFlag, after_confirmation};
use super::local_node::{self, LocalNode};
use super::short_names;
use crate::args::filter::VolumeFilter;
use crate::args::objects::{InspectJson, Ls};
use crate::args::pairs::parse_label;
use crate::args::standby::StandbyFlags;
use crate::args::unsupported_flags::UnsupportedVolumeFlags;
use crate::error::CliError;
use crate::render::volumes;
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::{Client, POLL_INTERVAL, Risks, volume_summary};
use command_line::ExportOptions;
use common::Name;
use common::command::{Command, NewVolume, VolumeRemoval};
use common::status::volume::{HolderState, HolderView, VolumeView};
use common::time::calendar::rfc3339;
use common::volume::standby::FailoverMode;
use common::volume::{VolumeKind, VolumeName};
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
    /// Move a volume to another node, with its tasks and their other volumes
    #[command(
        alias = "move",
        after_help = "\
Examples:
  skep volume mv shop_data rasp3
  skep volume mv /srv/photos rasp3
  skep volume mv --cancel shop_data

The tasks run while the data is copied, and stop only for the last changes. If anything fails, they
run on their previous node again."
    )]
    Mv(moves::Move),
    /// Make a standby the primary of a volume; this may lose the changes since its last sync
    #[command(after_help = "\
Examples:
  skep volume failover shop_data    # says what will be lost, and asks")]
    #[command(mut_arg("yes", |it| it.help("Do not ask before the latest changes are given up")))]
    Failover(moves::Failover),
    /// Turn a standby or a snapshot on this machine into plain files; needs root, but no cluster
    Export(ExportOptions),
    /// Set the standbys of a volume, or the node whose copy its tasks use
    #[command(after_help = "\
Examples:
  skep volume update --standby 1 shop_data
  skep volume update --standby-every 10s --failover auto shop_data
  skep volume update --standby 1 --default     # all data of the cluster, also future data
  skep volume update --primary rasp3 /srv/photos  # after you have moved the disk")]
    Update(Update),
    /// Remove volumes with their data, standbys and snapshots, unless a service uses them
    #[command(alias = "remove")]
    #[command(mut_arg("yes", |it| it.help("Do not ask before snapshots or other copies are given up")))]
    Rm {
        /// Only remove the files on this node; unless it is the primary, services may keep running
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
        #[command(flatten)]
        confirm: ConfirmFlag,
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

#[derive(Debug, Args)]
pub(super) struct Update {
    /// Node on which the tasks that mount the volume run from now on; this copies no data
    #[arg(long, value_name = "NODE", conflicts_with_all = ["StandbyFlags", "default"])]
    primary: Option<String>,
    /// Accept that an automatic failover has lost the last writes, so that `skep status` no longer
    /// reports it; this changes no data
    #[arg(long, conflicts_with_all = ["StandbyFlags", "default", "primary"])]
    accept_loss: bool,
    #[command(flatten)]
    standby: StandbyFlags,
    /// Change the cluster's default, which applies to all data without settings of its own
    #[arg(long, conflicts_with = "name")]
    default: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    /// Name of the volume, as listed by `skep volume ls`
    #[arg(value_name = "VOLUME", required_unless_present = "default")]
    name: Option<String>,
}

pub(super) async fn run(
    client: &Client,
    command: VolumeCommand,
    node: Option<LocalNode>,
) -> Result<(), CliError> {
    match command {
        VolumeCommand::Create(given) => create(client, given).await,
        VolumeCommand::Prune { all: false, .. } => {
            out::note(
                "Add --all to remove the unused volumes of `skep volume ls`. For others, use \
                 `docker volume rm` on their nodes.",
            );
            Ok(())
        }
        VolumeCommand::Prune { filters, force, .. } => prune(client, &filters, force).await,
        VolumeCommand::Ls(given) => list(client, &given).await,
        VolumeCommand::Inspect(given) => inspect(client, &given).await,
        VolumeCommand::Mv(given) => moves::move_volume(client, given).await,
        VolumeCommand::Failover(given) => moves::fail_over(client, given).await,
        VolumeCommand::Export(given) => export(&given, local_node::require(node)?),
        VolumeCommand::Update(given) => update(client, given).await,
        VolumeCommand::Rm {
            nodes,
            detach,
            force,
            forget,
            confirm,
            mut names,
        } => {
            if force {
                let existing = client.volumes(&[]).await?;
                names.retain(|name| existing.iter().any(|it| it.name == *name));
            }

            let is_from_all_nodes = nodes.is_empty();
            let removal = VolumeRemoval {
                volumes: names.clone(),
                nodes,
                forget,
            };
            let command = Command::RemoveVolumes { removal };
            confirm.execute(client, &command).await?;
            if !detach && !forget {
                wait_for_removal(client, &names).await?;

                if is_from_all_nodes {
                    print_remaining_copies(client, &names).await?;
                }
            }

            print_removed(&names)
        }
    }
}

async fn create(client: &Client, given: Create) -> Result<(), CliError> {
    let volume = NewVolume {
        name: given.name.clone(),
        node: given.node,
        driver: given.driver,
        options: given.options.into_iter().collect(),
        labels: given.labels.into_iter().collect(),
    };
    let command = Command::CreateVolume { volume };
    client.execute(&command, Risks::Refuse).await?;

    out::line(given.name.as_str())
}

fn export(given: &ExportOptions, node: LocalNode) -> Result<(), CliError> {
    out::note("Copying the files...");
    let exported = (node.export_standby)(given);
    let exported = exported.map_err(|it| CliError::Failed(format!("{it:#}")))?;

    if let Some(time) = exported.time.map(rfc3339) {
        out::note(&format!(
            "They have everything that was written before {time}."
        ));
    }
    out::lines(exported.paths.iter().map(|it| it.display().to_string()))
}

async fn list(client: &Client, given: &Ls<VolumeFilter>) -> Result<(), CliError> {
    let mut found = client.volumes(&[]).await?;
    found.retain(|it| volumes::matches(it, &given.filters));

    if given.quiet {
        return out::lines(found.iter().map(|it| &it.name));
    }
    out::write(volumes::list(&found).render(&given.format)?)
}

async fn inspect(client: &Client, given: &InspectJson) -> Result<(), CliError> {
    let mut names = Vec::new();
    for name in &given.names {
        names.push(short_names::expand_volume(client, name).await?);
    }

    let found = client.volumes(&names).await?;
    out::write(volumes::inspect(&found).render(&given.format)?)
}

async fn update(client: &Client, mut given: Update) -> Result<(), CliError> {
    if let Some(name) = &mut given.name {
        *name = short_names::expand_volume(client, name).await?;
    }
    let volume = given.name.as_deref();

    if let (Some(primary), Some(volume)) = (&given.primary, volume) {
        let command = Command::SetVolumePrimary {
            volume: volume.to_owned(),
            node: primary.clone(),
        };
        given.confirm.execute(client, &command).await?;
        return out::line(volume);
    }

    if given.accept_loss
        && let Some(volume) = volume
    {
        let command = Command::AcceptLostWrites {
            volume: volume.to_owned(),
        };
        client.execute(&command, Risks::Refuse).await?;
        return out::line(volume);
    }

    let update = given.standby.update();
    if update.is_none() && !given.standby.is_reset {
        return Err(CliError::usage(
            "nothing to change: give --primary, or a flag such as --standby",
        ));
    }
    let command = Command::SetStandbyPolicy {
        volume: given.name.clone(),
        update,
    };
    client.execute(&command, Risks::Refuse).await?;

    if update.is_some_and(|it| it.failover == Some(FailoverMode::Auto)) {
        out::note("`skep status` shows whether automatic failover is ready.");
    }
    out::line(volume.unwrap_or("This applies to all volumes without their own settings."))
}

fn print_removed(names: &[String]) -> Result<(), CliError> {
    for name in names.iter().map(VolumeName::new) {
        if name.kind() == VolumeKind::Bind {
            let path = name.source();
            out::note(&format!(
                "The files in {path} stay: skep only forgets them."
            ));
        }
    }
    out::lines(names)
}

async fn prune(client: &Client, filters: &[VolumeFilter], force: bool) -> Result<(), CliError> {
    if filters.iter().any(|it| matches!(it, VolumeFilter::Node(_))) {
        return Err(CliError::usage(
            "prune removes a volume from all nodes: use `skep volume rm --node NODE`",
        ));
    }

    let mut unused = client.volumes(&[]).await?;
    unused.retain(|it| is_named(it) && it.services.is_empty() && volumes::matches(it, filters));
    let names: Vec<String> = unused.into_iter().map(|it| it.name).collect();
    if names.is_empty() {
        return Ok(());
    }

    let warning = format!("This deletes the data of {}", names.join(", "));
    if !force && !out::confirm_prune(&warning)? {
        return Ok(());
    }

    let removal = VolumeRemoval {
        volumes: names.clone(),
        ..VolumeRemoval::default()
    };
    let command = Command::RemoveVolumes { removal };
    let removed = client.execute(&command, Risks::Refuse).await;
    if let Err(client::Error::Unconfirmed { risks }) = &removed {
        out::warnings(risks);
        return Err(CliError::failed(
            "nothing was pruned: first remove these snapshots with `skep snapshot rm`",
        ));
    }
    removed?;

    wait_for_removal(client, &names).await?;
    print_remaining_copies(client, &names).await?;
    out::lines(&names)
}

/// Deletes volumes with their standbys and snapshots. The user has seen and confirmed all of those.
pub(super) async fn delete_confirmed(
    client: &Client,
    shown: &[VolumeView],
) -> Result<(), CliError> {
    if shown.is_empty() {
        return Ok(());
    }

    let names = Vec::from_iter(shown.iter().map(|it| it.name.clone()));
    let removal = VolumeRemoval {
        volumes: names.clone(),
        ..VolumeRemoval::default()
    };
    let command = Command::RemoveVolumes { removal };

    // The risks are snapshots with data of their own. The list is read after them, so it has all.
    match client.execute(&command, Risks::Refuse).await {
        Err(client::Error::Unconfirmed { risks }) => {
            check_no_new_snapshots(shown, &client.volumes(&names).await?)?;

            let answer = client.execute(&command, Risks::Accept(risks)).await;
            answer.map_err(after_confirmation)?
        }
        answer => answer?,
    };

    wait_for_removal(client, &names).await?;
    print_remaining_copies(client, &names).await
}

fn check_no_new_snapshots(shown: &[VolumeView], current: &[VolumeView]) -> Result<(), CliError> {
    let known = volume_summary::snapshots(shown);
    let mut snapshots = volume_summary::snapshots(current).into_iter();

    match snapshots.find(|new| known.iter().all(|it| it.id != new.id)) {
        Some(new) => Err(CliError::Failed(format!(
            "no data was deleted, because snapshot {} was taken after the question\n  To delete it \
             too, run the command again.",
            new.id
        ))),
        None => Ok(()),
    }
}

/// Prints the removed volumes of which a standby or a snapshot remains. Such a copy is only
/// deleted as a whole, and may also have a volume that the user has not removed.
async fn print_remaining_copies(client: &Client, removed: &[String]) -> Result<(), CliError> {
    for volume in client.volumes(&[]).await? {
        let is_listed_for_a_copy = volume.holders.is_empty() && volume.services.is_empty();

        if is_listed_for_a_copy && removed.contains(&volume.name) {
            out::note(&format!(
                "A copy of {} stays, because it also has other volumes or folders. It is deleted \
                 when you remove those too: see `skep volume ls`.",
                volume.name
            ));
        }
    }
    Ok(())
}

/// Whether Docker Engine stores the volume, unlike a bind mount or a device.
pub(super) fn is_named(volume: &VolumeView) -> bool {
    VolumeName::new(&volume.name).kind() == VolumeKind::Named
}

/// Prints the nodes that have not deleted the volumes in time. This is not a failure, because they
/// delete them later.
async fn wait_for_removal(client: &Client, names: &[String]) -> Result<(), CliError> {
    let deadline = Instant::now() + REMOVAL_LIMIT;
    loop {
        let volumes = client.volumes(&[]).await?;
        let left: Vec<(&VolumeView, &HolderView)> = volumes
            .iter()
            .filter(|volume| names.contains(&volume.name))
            .flat_map(|volume| volume.holders.iter().map(move |holder| (volume, holder)))
            .filter(|(_, holder)| holder.state == HolderState::Leaving)
            .collect();

        let is_deleting = left.iter().any(|(_, holder)| holder.presence.is_up());
        if !is_deleting || Instant::now() >= deadline {
            for (volume, holder) in left {
                out::note(&volumes::pending_removal(volume, holder));
            }
            return Ok(());
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
