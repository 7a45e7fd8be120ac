//! `skep backup …`. The cluster makes the backups, and these commands only start and watch them.

pub(super) mod target;

use super::confirmation::ConfirmFlag;
use super::recovery::{self, Passphrase};
use super::short_names;
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::backups;
use crate::render::progress::Line;
use crate::terminal::out;
use crate::terminal::progress::{Screen, Verbosity};
use clap::{Args, Subcommand};
use client::{Client, POLL_INTERVAL, UNAVAILABLE_LIMIT};
use common::backup::{BackupSettingsUpdate, Location};
use common::formats::units::{display_duration, parse_duration};
use common::status::backup::BackupStatus;
use common::time::cron::Cron;
use common::volume::VolumeName;
use std::path::PathBuf;
use std::time::Duration;
use target::SshFlags;
use tokio::time::Instant;

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Choose where and when all volumes and the cluster state are saved
    ///
    /// The nodes need the program restic. With a target, this creates the repository unless it
    /// exists, and makes a first backup. Settings that you leave out stay as they are.
    #[command(after_help = "\
Examples:
  skep backup setup --ssh-key ~/.ssh/nas sftp:skep@nas:/backups/skep
  skep backup setup s3:https://s3.example.com/skep   # with the keys in AWS_* variables
  skep backup setup /mnt/usb/skep                    # one node, or a folder that all nodes share
  skep backup setup --schedule @hourly --keep-last 24")]
    #[command(mut_arg("yes", |it| it.help("Do not ask if the target already has backups")))]
    Setup(Box<Setup>),
    /// Make a backup now
    Run {
        /// Do not wait until it has ended
        #[arg(long, short)]
        detach: bool,
    },
    /// List the snapshots, and what has failed
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// Only list the snapshots of this volume
        volume: Option<String>,
    },
    /// Check that the repository is intact
    Check {
        /// Also download and verify all data
        #[arg(long)]
        read_data: bool,
    },
    /// Save the cluster's services, secrets and keys to a file, without the data in volumes
    #[command(after_help = "\
Examples:
  skep backup save cluster.backup
  skep backup save --passphrase-file /root/passphrase /mnt/usb/cluster.backup
  skep backup save --no-passphrase - | age -r RECIPIENT > cluster.backup.age")]
    Save {
        #[command(flatten)]
        passphrase: Passphrase,
        /// Do not encrypt the backup. Anyone who can read the file gets full access to the cluster
        /// and its secrets
        #[arg(long, conflicts_with = "passphrase_file")]
        no_passphrase: bool,
        /// File to write, or - for standard output
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(super) struct Setup {
    /// Times of the backups, such as 03:00, @hourly or "0 3 * * 0"; `off` leaves only `skep backup
    /// run` [default: 04:00]
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of --schedule, such as Europe/Berlin [default: the leader's]
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Keep the last snapshots of each volume [default: 3]
    #[arg(long, value_name = "NUMBER")]
    keep_last: Option<u32>,
    /// Also keep one snapshot each for this many days [default: 7]
    #[arg(long, value_name = "NUMBER")]
    keep_daily: Option<u32>,
    /// Also keep one snapshot each for this many weeks [default: 4]
    #[arg(long, value_name = "NUMBER")]
    keep_weekly: Option<u32>,
    /// Also keep one snapshot each for this many months [default: 6]
    #[arg(long, value_name = "NUMBER")]
    keep_monthly: Option<u32>,
    /// Longest time for which a backup may freeze the tasks [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    max_pause: Option<Duration>,
    #[command(flatten)]
    passphrase: Passphrase,
    #[command(flatten)]
    ssh: SshFlags,
    #[command(flatten)]
    confirm: ConfirmFlag,
    /// Do not wait for the first backup
    #[arg(long, short)]
    detach: bool,
    /// An absolute path, sftp:USER@HOST:/PATH or s3:https://HOST/BUCKET
    target: Option<Location>,
}

pub(super) async fn run(client: &Client, command: BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Setup(given) => set_up(client, *given).await,
        BackupCommand::Run { detach } => back_up(client, detach).await,
        BackupCommand::Ls { format, volume } => list(client, &format, volume).await,
        BackupCommand::Check { read_data } => {
            let checking = client.check_backups(read_data);
            with_progress("checking the repository", checking).await?;
            out::line("restic found no errors.")
        }
        BackupCommand::Save {
            passphrase,
            no_passphrase,
            file,
        } => {
            let passphrase = (!no_passphrase).then_some(&passphrase);
            recovery::save(client, passphrase, &file).await
        }
    }
}

async fn set_up(client: &Client, given: Setup) -> Result<(), CliError> {
    let removes_schedule = given.schedule.as_deref() == Some("off");
    let schedule = given.schedule.filter(|_| !removes_schedule);
    let schedule = schedule.map(|it| it.parse::<Cron>()).transpose();

    let mut update = BackupSettingsUpdate {
        repository: None,
        schedule: schedule.map_err(CliError::usage)?,
        removes_schedule,
        zone: given.timezone,
        keep_last: given.keep_last,
        keep_daily: given.keep_daily,
        keep_weekly: given.keep_weekly,
        keep_monthly: given.keep_monthly,
        max_pause: given.max_pause,
    };
    match given.target {
        Some(location) => {
            let passphrase = || given.passphrase.choose();
            update.repository = Some(target::repository(location, &given.ssh, passphrase)?);
        }
        None if given.ssh.is_given() || given.passphrase.is_given() => {
            return Err(CliError::usage("new credentials need the target too"));
        }
        None => {}
    }

    let send = async |risks| {
        let opening = client.set_up_backups(&update, risks);
        with_progress("opening the repository", opening).await
    };
    given.confirm.send(send).await?;
    out::line(&backups::settings(&client.backup_status().await?))?;

    if update.repository.is_none() {
        return Ok(());
    }
    out::note("Keep the passphrase and the credentials outside the cluster: a restore needs them.");
    back_up(client, given.detach).await
}

async fn back_up(client: &Client, detach: bool) -> Result<(), CliError> {
    let before = client.backup_status().await?;
    let run = client.start_backup().await?;
    if detach {
        return out::line("The backup has started. `skep backup ls` shows its progress.");
    }

    let mut screen = Screen::open(Verbosity::Progress);
    let ended = tokio::select! {
        ended = wait_for_end(client, run, &mut screen) => Some(ended),
        Ok(()) = tokio::signal::ctrl_c() => None,
    };
    screen.clear();

    let Some(after) = ended.transpose()? else {
        return out::line("The backup continues. `skep backup ls` shows its progress.");
    };
    out::lines(backups::new_snapshots(&before, &after))?;
    out::warnings(backups::not_saved(&after));

    if after.failures.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(after.failures.join("\n")))
}

async fn wait_for_end(
    client: &Client,
    run: u64,
    screen: &mut Screen,
) -> Result<BackupStatus, CliError> {
    let mut answered_at = Instant::now();

    loop {
        match client.backup_status().await {
            Ok(status) if status.runs_ended >= run => return Ok(status),
            Ok(status) => {
                let activity = status.activity.unwrap_or_default();
                screen.show(&[Line::new("backup".to_owned(), activity)])?;
                answered_at = Instant::now();
            }
            // The managers may be electing a leader, which does not end a run.
            Err(error)
                if error.is_lost_connection() && answered_at.elapsed() < UNAVAILABLE_LIMIT => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn list(
    client: &Client,
    format: &ListFormat,
    volume: Option<String>,
) -> Result<(), CliError> {
    let mut status = client.backup_status().await?;
    if let Some(volume) = volume {
        let volume = short_names::expand_volume(client, volume.trim_end_matches('/')).await?;
        let volume = VolumeName::new(volume);
        status.snapshots.retain(|it| it.volumes.contains(&volume));
    }
    let doubt = hide_lost(client, &mut status).await;
    out::write(backups::snapshots(&status.snapshots).render(format)?)?;

    out::note(&format!("\n{}", backups::settings(&status)));
    if let Some(activity) = &status.activity {
        out::note(&format!("Running:    {activity}"));
    }
    out::warnings(backups::not_saved(&status));
    out::warnings(&status.failures);
    out::warnings(doubt);
    Ok(())
}

/// Leaves out the snapshots that the repository does not have. Returns a warning if one is due.
async fn hide_lost(client: &Client, status: &mut BackupStatus) -> Option<String> {
    match with_progress("reading the repository", client.lost_snapshots()).await {
        Ok(lost) if lost.is_empty() => None,
        Ok(lost) => {
            status
                .snapshots
                .retain(|it| !lost.contains(&it.id.to_string()));
            Some(format!(
                "the repository has lost {} of its snapshots: run `skep backup check`",
                lost.len()
            ))
        }
        Err(error) => Some(format!(
            "this list could not be compared with the repository: {error}"
        )),
    }
}

/// Shows on a terminal how long the work has been running.
pub(super) async fn with_progress<T>(what: &str, work: impl Future<Output = T>) -> T {
    let line = crate::terminal::progress::status_line();
    let count_seconds = async {
        let mut elapsed = Duration::ZERO;
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            elapsed += Duration::from_secs(1);
            line.set_message(format!("{what} ({})", display_duration(elapsed)));
        }
    };

    let result = tokio::select! {
        result = Box::pin(work) => result,
        never = count_seconds => never,
    };
    line.finish_and_clear();
    result
}
