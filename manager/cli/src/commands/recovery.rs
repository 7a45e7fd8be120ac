//! `skep backup`, `restore`, `rejoin` and `init --force-new-cluster`.

use super::membership::MembershipFlags;
use crate::error::CliError;
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::{Backup, Client, Recovery, RecoverySource, Rejoin};
use common::formats::units::display_bytes;
use common::secret::Secret;
use console::Term;
use runtime::backup_file;
use runtime::command_line::RejoinOptions;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(super) enum RecoveryCommand {
    /// Save the cluster's services, secrets and keys to a file
    ///
    /// A backup does not contain images or the data in volumes.
    #[command(after_help = "\
Examples:
  skep backup cluster.backup
  skep backup --passphrase-file /root/passphrase /mnt/usb/cluster.backup
  skep backup --no-passphrase - | age -r RECIPIENT > cluster.backup.age")]
    Backup {
        #[command(flatten)]
        passphrase: Passphrase,
        /// Do not encrypt the backup. Anyone who can read the file gets full access to the cluster
        /// and its secrets
        #[arg(long, conflicts_with = "passphrase_file")]
        no_passphrase: bool,
        /// File to write, or - for standard output
        file: PathBuf,
    },
    /// Restore a cluster from a backup, with this machine as its only manager
    Restore {
        #[command(flatten)]
        passphrase: Passphrase,
        #[command(flatten)]
        membership: MembershipFlags,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        /// Backup file, or - for standard input
        file: PathBuf,
    },
    /// Reconnect this node if its data directory is lost, or if the managers have new addresses
    ///
    /// The node keeps its name, role, labels and tasks, and any volumes that are still on its disk.
    #[command(after_help = "\
Examples:
  skep rejoin 192.168.2.10                          # the managers have new addresses
  skep rejoin --replace-state                       # this manager's database is damaged
  skep rejoin --manager-token TOKEN 192.168.1.10    # this machine has a new SD card")]
    Rejoin(RejoinOptions),
}

#[derive(Debug, Args)]
pub(super) struct Passphrase {
    /// Read the passphrase from this file instead of asking for it
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

pub(super) async fn run(client: &Client, command: RecoveryCommand) -> Result<(), CliError> {
    match command {
        RecoveryCommand::Backup {
            passphrase,
            no_passphrase,
            file,
        } => {
            let backup = client.backup().await?;
            let passphrase = if no_passphrase {
                None
            } else {
                Some(passphrase.choose()?)
            };

            let packed = backup_file::pack(&backup.state, passphrase.as_ref());
            write(&file, &packed.map_err(CliError::failed)?)
        }
        RecoveryCommand::Restore {
            passphrase,
            membership,
            yes,
            file,
        } => {
            let recovery = Recovery {
                source: RecoverySource::Backup(read_backup(&file, &passphrase)?),
                membership: membership.into(),
            };
            recover(client, recovery, yes).await
        }
        RecoveryCommand::Rejoin(options) => rejoin(client, options).await,
    }
}

/// Shows what a recovery would do, asks for a confirmation, and then recovers the cluster.
pub(super) async fn recover(
    client: &Client,
    recovery: Recovery,
    is_confirmed: bool,
) -> Result<(), CliError> {
    out::lines(client.plan_recovery(&recovery).await?)?;
    out::confirm(is_confirmed)?;

    client.recover(recovery).await?;
    out::line(
        "\nThe cluster is running. Workers on the same network reconnect by themselves.\n\
         On machines that have lost their data, run `skep rejoin --manager-token TOKEN MANAGER`\n\
         with the values from `skep join-token manager`.\n\
         Then add managers with `skep node promote`.",
    )
}

pub(super) async fn rejoin(client: &Client, options: RejoinOptions) -> Result<(), CliError> {
    let rejoin = Rejoin {
        manager_token: options.token,
        manager: options.manager,
        advertise_addr: options.advertise_addr,
        name: options.name,
        replace_state: options.replace_state,
    };
    let name = client.rejoin(rejoin).await?;

    out::line(&format!(
        "This node is reconnecting as {name}. `skep node ls` shows its status."
    ))
}

impl Passphrase {
    fn read(&self, question: &str) -> Result<Secret, CliError> {
        let text = match &self.passphrase_file {
            Some(file) => read(file)?,
            None => {
                out::ask(question, Term::read_secure_line, "use --passphrase-file")?.into_bytes()
            }
        };

        match text.trim_ascii_end() {
            [] => Err(CliError::failed("the passphrase is empty")),
            text => Ok(Secret::new(text.to_vec())),
        }
    }

    /// Reads a new passphrase. A user who types it must do so twice.
    fn choose(&self) -> Result<Secret, CliError> {
        let passphrase = self.read("Passphrase for the backup: ")?;
        if self.passphrase_file.is_none() && passphrase != self.read("Repeat the passphrase: ")? {
            return Err(CliError::failed("the passphrases differ"));
        }
        Ok(passphrase)
    }
}

fn read_backup(file: &Path, passphrase: &Passphrase) -> Result<Backup, CliError> {
    let packed = read(file)?;
    let passphrase = if backup_file::is_encrypted(&packed) {
        Some(passphrase.read("Passphrase: ")?)
    } else {
        None
    };

    let state = backup_file::unpack(&packed, passphrase.as_ref()).map_err(CliError::failed)?;
    Ok(Backup { state })
}

fn read(file: &Path) -> Result<Vec<u8>, CliError> {
    let path = if file == "-" {
        Path::new("/dev/stdin")
    } else {
        file
    };
    std::fs::read(path).map_err(|error| CliError::unreadable(path, error))
}

fn write(file: &Path, backup: &[u8]) -> Result<(), CliError> {
    if file == "-" && !io::stdout().is_terminal() {
        return out::write(backup);
    }

    let name = file.display();
    if file == "-" || file.symlink_metadata().is_ok_and(|it| !it.is_file()) {
        return Err(CliError::Usage(format!(
            "{name} is not a regular file: choose another name"
        )));
    }

    runtime::files::write_atomic(file, backup)
        .map_err(|error| CliError::Failed(format!("cannot write {name}: {error}")))?;
    let size = display_bytes(backup.len() as u64);
    out::line(&format!(
        "Saved {name} ({size}), without images and volume data."
    ))
}
