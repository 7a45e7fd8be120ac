//! `skep volume kept …`: data that is neither in use nor a standby.

use super::moves::follow_restore;
use crate::args::format::ListFormat;
use crate::commands::confirmation::ConfirmFlag;
use crate::commands::short_names;
use crate::commands::waiting::WaitFlags;
use crate::error::CliError;
use crate::render::volumes;
use crate::terminal::out;
use clap::Subcommand;
use client::Client;
use common::command::Command;
use common::status::volume::KeptCopyView;

#[derive(Debug, Subcommand)]
pub(in crate::commands) enum KeptCommand {
    /// List kept copies, each with its time, size and reason
    #[command(alias = "list")]
    Ls {
        /// Only print IDs
        #[arg(long, short)]
        quiet: bool,
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// Only list the copies of this volume
        volume: Option<String>,
    },
    /// Continue with a kept copy; the data in use becomes a kept copy itself
    #[command(mut_arg("yes", |it| it.help("Do not ask before the data is replaced")))]
    Use {
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        /// ID or ID prefix, as listed by `skep volume kept ls`
        id: String,
    },
    /// Delete kept copies
    #[command(alias = "remove", mut_arg("yes", |it| it.help("Do not ask before a copy is deleted")))]
    Rm {
        #[command(flatten)]
        confirm: ConfirmFlag,
        /// ID or ID prefix, as listed by `skep volume kept ls`
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
}

pub(super) async fn run(client: &Client, command: KeptCommand) -> Result<(), CliError> {
    match command {
        KeptCommand::Ls {
            quiet,
            format,
            volume,
        } => {
            let copies = list(client, volume.as_deref()).await?;
            if quiet {
                return out::lines(copies.iter().map(|it| it.id.to_string()));
            }
            out::write(volumes::kept_copies(&copies).render(&format)?)
        }
        KeptCommand::Use {
            confirm,
            waiting,
            id,
        } => {
            let copies = list(client, None).await?;
            let command = Command::UseKeptCopy { id: id.clone() };
            confirm.execute(client, &command).await?;

            match copies.iter().find(|it| it.id.to_string().starts_with(&id)) {
                Some(copy) => {
                    let names = Vec::from_iter(copy.volumes.iter().map(ToString::to_string));
                    follow_restore(client, &names, &waiting).await
                }
                None => out::line(&id),
            }
        }
        KeptCommand::Rm { confirm, ids } => {
            for id in &ids {
                let command = Command::RemoveKeptCopy { id: id.clone() };
                confirm.execute(client, &command).await?;
                out::line(id)?;
            }
            Ok(())
        }
    }
}

/// Returns the oldest copy first.
async fn list(client: &Client, volume: Option<&str>) -> Result<Vec<KeptCopyView>, CliError> {
    let mut names = Vec::new();
    if let Some(volume) = volume {
        names.push(short_names::expand_volume(client, volume).await?);
    }

    // Each volume of a copy lists it.
    let volumes = client.volumes(&names).await?;
    let mut copies: Vec<KeptCopyView> = volumes.into_iter().flat_map(|it| it.kept_copies).collect();
    copies.sort_by_key(|it| (it.time, it.id));
    copies.dedup();
    Ok(copies)
}
