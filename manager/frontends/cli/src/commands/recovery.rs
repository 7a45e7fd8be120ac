//! `skep backup save`, `recover`, `restore` and `rejoin`.

use super::backup::target::{self, SshFlags};
use super::lost_quorum::{self, Recover};
use super::membership::MembershipFlags;
use crate::error::CliError;
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::{Backup, Client, Recovery, RecoverySource, Rejoin};
use command_line::RejoinOptions;
use common::backup::{BackupId, Location};
use common::formats::units::display_bytes;
use common::secret::Secret;
use console::Term;
use runtime::backup_file;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(super) enum RecoveryCommand {
    /// Restore a cluster from a backup, with this machine as its only manager
    #[command(after_help = "\
Examples:
  skep restore --from sftp:skep@nas:/backups/skep --ssh-key ~/.ssh/nas   # with the volumes
  skep restore cluster.backup                                          # from `skep backup save`")]
    Restore {
        /// Use the target of `skep backup setup`, and also restore the volumes that nodes lack
        #[arg(long, value_name = "TARGET", conflicts_with = "file")]
        from: Option<Location>,
        /// Use this snapshot of the cluster state, instead of the newest one
        #[arg(long, value_name = "ID", requires = "from", conflicts_with = "file")]
        snapshot: Option<BackupId>,
        #[command(flatten)]
        ssh: SshFlags,
        #[command(flatten)]
        passphrase: Passphrase,
        #[command(flatten)]
        membership: MembershipFlags,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        /// Backup file, or - for standard input
        #[arg(required_unless_present = "from")]
        file: Option<PathBuf>,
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
    /// Recover from a lost quorum: continue on this manager, without the lost nodes
    ///
    /// The command asks before this node becomes the only manager. Then it offers the standbys of
    /// the lost nodes' volumes, and says what each one lacks. A node that returns becomes a worker,
    /// and its data a snapshot.
    ///
    /// It also helps if this manager cannot start, or runs from an old image of its card. To start
    /// from a backup, use `skep restore`. To reconnect one node, use `skep rejoin`.
    #[command(after_help = "\
Examples:
  skep recover
  skep recover --advertise-addr 192.168.2.10    # this manager also has a new address
  skep recover --before-entry 4711              # the managers stop at this entry of their log")]
    #[command(mut_arg("yes", |it| it.help("Do not ask for confirmation")))]
    Recover(Recover),
}

#[derive(Debug, Args)]
pub(super) struct Passphrase {
    /// Read the passphrase from this file instead of asking for it
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

pub(super) async fn run(client: &Client, command: RecoveryCommand) -> Result<(), CliError> {
    match command {
        RecoveryCommand::Restore {
            from,
            snapshot,
            ssh,
            passphrase,
            membership,
            yes,
            file,
        } => {
            let source = match from {
                Some(location) => {
                    let ask = || passphrase.read("Passphrase: ");
                    let repository = target::repository(location, &ssh, ask)?;
                    let state = Box::pin(target::read_state(repository.clone(), snapshot)).await?;
                    RecoverySource::Repository(Backup { state }, Box::new(repository))
                }
                None => {
                    let file = file.expect("clap requires it without --from");
                    RecoverySource::Backup(read_backup(&file, &passphrase)?)
                }
            };

            let membership = membership.into();
            let recovery = Recovery { source, membership };
            recover(client, recovery, yes).await
        }
        RecoveryCommand::Recover(given) => Box::pin(lost_quorum::run(client, given)).await,
        RecoveryCommand::Rejoin(options) => rejoin(client, options).await,
    }
}

pub(super) async fn save(
    client: &Client,
    passphrase: Option<&Passphrase>,
    file: &Path,
) -> Result<(), CliError> {
    let backup = client.backup().await?;
    let passphrase = passphrase.map(Passphrase::choose).transpose()?;

    let packed = backup_file::pack(&backup.state, passphrase.as_ref());
    write(file, &packed.map_err(CliError::failed)?)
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
        "\nThe cluster is running. Workers on the same network reconnect automatically.\n\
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
    pub(super) fn is_given(&self) -> bool {
        self.passphrase_file.is_some()
    }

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
    pub(super) fn choose(&self) -> Result<Secret, CliError> {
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
