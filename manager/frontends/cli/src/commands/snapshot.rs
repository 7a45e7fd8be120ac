//! `skep snapshot …`: the earlier states of volumes, on the nodes and in the backups.

use super::confirmation::ConfirmFlag;
use super::short_names;
use super::volume::moves;
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::snapshots::{self, Listed};
use crate::terminal::out;
use clap::Subcommand;
use client::Client;
use common::command::Command;
use common::volume::VolumeName;

#[derive(Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// List snapshots, including standbys and backups
    #[command(alias = "list")]
    Ls {
        /// Only print IDs
        #[arg(long, short)]
        quiet: bool,
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// Only list the snapshots of this volume
        volume: Option<String>,
    },
    /// Restore a volume from a snapshot or a backup, in its place or under a new name
    #[command(after_help = "\
Examples:
  skep snapshot restore shop_data 3k9f                    # says what it replaces, and asks
  skep snapshot restore shop_data                         # uses the newest backup
  skep snapshot restore --at 48h --as shop_old shop_data  # the tasks keep running
  skep snapshot restore --node rasp3 shop_data            # its primary is lost

The other volumes of its group come from the same snapshot. The data that they had is kept as a
snapshot too.")]
    #[command(mut_arg("yes", |it| it.help("Do not ask before the data is replaced")))]
    Restore(moves::Restore),
    /// Delete snapshots from their nodes
    #[command(alias = "remove")]
    #[command(mut_arg("yes", |it| it.help("Do not ask before a snapshot is deleted")))]
    Rm {
        #[command(flatten)]
        confirm: ConfirmFlag,
        /// ID or ID prefix, as listed by `skep snapshot ls`
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
}

pub(super) async fn run(client: &Client, command: SnapshotCommand) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Ls {
            quiet,
            format,
            volume,
        } => {
            let listed = list(client, volume.as_deref()).await?;
            if quiet {
                return out::lines(listed.iter().map(|it| it.id.clone()));
            }

            out::write(snapshots::list(&listed).render(&format)?)?;
            out::warnings(listed.iter().filter_map(Listed::warning));
            Ok(())
        }
        SnapshotCommand::Restore(given) => moves::restore(client, given).await,
        SnapshotCommand::Rm { confirm, ids } => {
            for id in &ids {
                let command = Command::RemoveSnapshot { id: id.clone() };
                confirm.execute(client, &command).await?;
                out::line(id)?;
            }
            Ok(())
        }
    }
}

/// Returns the backups first, and then what the nodes have. In both parts, the oldest comes first.
async fn list(client: &Client, volume: Option<&str>) -> Result<Vec<Listed>, CliError> {
    let mut listed = Vec::new();
    if let Some(status) = client.backup_status_if_set_up().await? {
        let of_volumes = status.snapshots.iter().filter(|it| !it.volumes.is_empty());
        listed.extend(of_volumes.map(Listed::of_backup));
    }

    let volumes = client.volumes(&[]).await?;
    listed.extend(
        client::volume_summary::snapshots(&volumes)
            .into_iter()
            .map(Listed::of_snapshot),
    );

    if let Some(given) = volume {
        let name = short_names::expand_volume(client, given.trim_end_matches('/')).await?;
        listed.retain(|it| it.volumes.contains(&VolumeName::new(&name)));
    }
    Ok(listed)
}
