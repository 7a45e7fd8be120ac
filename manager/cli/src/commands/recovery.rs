//! `skep backup`, `restore`, `rejoin` and `init --force-new-cluster`.

use super::cluster::Membership;
use crate::error::CliError;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::{Args, Subcommand};
use common::formats::units::display_bytes;
use common::secret::Secret;
use console::Term;
use proto::v1;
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
        membership: Membership,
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

pub(super) async fn run(target: &Target, command: RecoveryCommand) -> Result<(), CliError> {
    match command {
        RecoveryCommand::Backup {
            passphrase,
            no_passphrase,
            file,
        } => {
            let backup = warn_if_stale(target.control().await?.get_backup(v1::Empty {}).await?);
            let passphrase = (!no_passphrase).then(|| passphrase.choose()).transpose()?;
            write(
                &file,
                &backup_file::pack(&backup.state, passphrase.as_ref()).map_err(failed)?,
            )
        }
        RecoveryCommand::Restore {
            passphrase,
            membership,
            yes,
            file,
        } => {
            let file = read(&file)?;
            let passphrase =
                backup_file::is_encrypted(&file).then(|| passphrase.read("Passphrase: "));
            let state =
                backup_file::unpack(&file, passphrase.transpose()?.as_ref()).map_err(failed)?;
            let request = v1::RecoverRequest {
                init: Some(membership.init_request()),
                backup: Some(v1::Backup { state }),
                ..Default::default()
            };
            recover(target, request, yes).await
        }
        RecoveryCommand::Rejoin(options) => rejoin(target, options).await,
    }
}

pub(super) async fn recover(
    target: &Target,
    request: v1::RecoverRequest,
    is_confirmed: bool,
) -> Result<(), CliError> {
    let dry_run = v1::RecoverRequest {
        dry_run: true,
        ..request.clone()
    };
    let planned = target.local().await?.recover(dry_run).await?;
    out::lines(planned.into_inner().summary.into_iter())?;
    out::confirm(is_confirmed)?;
    target.local().await?.recover(request).await?;
    out::line(
        "\nThe cluster is running. Workers on the same network reconnect by themselves.\n\
         On machines that have lost their data, run `skep rejoin --manager-token TOKEN MANAGER`\n\
         with the values from `skep join-token manager`.\n\
         Then add managers with `skep node promote`.",
    )
}

pub(super) async fn rejoin(target: &Target, options: RejoinOptions) -> Result<(), CliError> {
    let RejoinOptions {
        token,
        replace_state,
        name,
        advertise_addr,
        manager,
    } = options;
    let request = v1::LocalJoinRequest {
        token,
        manager,
        advertise_addr,
        name,
        replace_state,
        ..Default::default()
    };
    let name = target
        .local()
        .await?
        .rejoin(request)
        .await?
        .into_inner()
        .name;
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
            [] => Err(failed("the passphrase is empty")),
            text => Ok(Secret::new(text.to_vec())),
        }
    }

    fn choose(&self) -> Result<Secret, CliError> {
        let passphrase = self.read("Passphrase for the backup: ")?;
        if self.passphrase_file.is_none() && passphrase != self.read("Repeat the passphrase: ")? {
            return Err(failed("the passphrases differ"));
        }
        Ok(passphrase)
    }
}

fn read(file: &Path) -> Result<Vec<u8>, CliError> {
    let path = if file == "-" {
        Path::new("/dev/stdin")
    } else {
        file
    };
    std::fs::read(path).map_err(|error| CliError::unreadable(path, &error))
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
    let written = runtime::files::write_atomic(file, backup);
    written.map_err(|error| failed(format!("cannot write {name}: {error}")))?;
    out::line(&format!(
        "Saved {name} ({}), without images and volume data.",
        display_bytes(backup.len() as u64)
    ))
}

fn failed(error: impl ToString) -> CliError {
    CliError::Failed(error.to_string())
}
