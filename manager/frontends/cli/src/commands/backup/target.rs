//! Collects the credentials of a repository, and reads the cluster state from it.

use super::with_progress;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use common::backup::{
    BackupId, BackupRepository, Location, S3_VARIABLES, STATE_FILE, STATE_TAG, SshAccess,
    UNVERIFIED_TAG,
};
use common::secret::Secret;
use restic::Restic;
use runtime::backup_file;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const SSH_PORT: u16 = 22;

#[derive(Debug, Args)]
pub(in crate::commands) struct SshFlags {
    /// Private key for an SFTP target, without a passphrase [default: the SSH configuration of
    /// each node's root]
    #[arg(long, value_name = "FILE")]
    ssh_key: Option<PathBuf>,
    /// File that has the key of the SFTP server [default: ~/.ssh/known_hosts]
    #[arg(long, value_name = "FILE", requires = "ssh_key")]
    known_hosts: Option<PathBuf>,
}

impl SshFlags {
    pub(in crate::commands) fn is_given(&self) -> bool {
        self.ssh_key.is_some()
    }
}

/// Asks for the passphrase only after the other credentials are found.
pub(in crate::commands) fn repository(
    location: Location,
    flags: &SshFlags,
    passphrase: impl FnOnce() -> Result<Secret, CliError>,
) -> Result<BackupRepository, CliError> {
    let ssh = match (&flags.ssh_key, location.sftp_server()) {
        (Some(key), Some(server)) => Some(SshAccess {
            private_key: Secret::new(
                std::fs::read(key).map_err(|it| CliError::unreadable(key, it))?,
            ),
            known_hosts: known_hosts(server.host, server.port, flags.known_hosts.as_deref())?,
        }),
        (Some(_), None) => return Err(CliError::usage("--ssh-key needs a target with sftp:")),
        (None, _) => None,
    };

    let mut environment = BTreeMap::new();
    if location.is_s3() {
        environment = s3_credentials()?;
    }

    Ok(BackupRepository {
        location,
        password: passphrase()?,
        environment,
        ssh,
    })
}

fn s3_credentials() -> Result<BTreeMap<String, Secret>, CliError> {
    let read = |name: &str| {
        let value = std::env::var_os(name)?.into_vec();
        Some((name.to_owned(), Secret::new(value)))
    };
    let found: BTreeMap<String, Secret> = S3_VARIABLES.into_iter().filter_map(read).collect();

    let [key, secret, _region] = S3_VARIABLES;
    if !found.contains_key(key) || !found.contains_key(secret) {
        return Err(CliError::Usage(format!(
            "S3 needs the environment variables {key} and {secret} (with sudo, add --preserve-env)"
        )));
    }
    Ok(found)
}

/// Returns the server's keys that the user has accepted.
pub(in crate::commands) fn known_hosts(
    host: &str,
    port: Option<u16>,
    file: Option<&Path>,
) -> Result<String, CliError> {
    let name = match port {
        None | Some(SSH_PORT) => host.to_owned(),
        Some(port) => format!("[{host}]:{port}"),
    };

    let mut search = Command::new("ssh-keygen");
    search.args(["-F", &name]);
    if let Some(file) = file {
        search.arg("-f").arg(file);
    }
    let found = search.output().map_err(|error| {
        CliError::Failed(format!(
            "cannot run ssh-keygen ({error}): install openssh-client"
        ))
    })?;

    if !found.status.success() {
        return Err(CliError::Failed(format!(
            "the key of {name} is unknown: connect to it once with ssh, or use --known-hosts"
        )));
    }
    Ok(String::from_utf8_lossy_owned(found.stdout))
}

/// Returns the cluster state of the snapshot, or the newest one.
pub(in crate::commands) async fn read_state(
    repository: BackupRepository,
    snapshot: Option<BackupId>,
) -> Result<Vec<u8>, CliError> {
    let passphrase = repository.password.clone();
    let spawn = tokio::process::Command::spawn;
    let for_key = client::stack::folder_for_keys().map_err(CliError::failed)?;
    let restic = Restic::new(repository, for_key.path(), spawn);
    let restic = restic.map_err(CliError::failed)?;

    let wants_newest = snapshot.is_none();
    let download = async {
        let snapshot = match snapshot {
            Some(snapshot) => Some(snapshot),
            None => restic.newest(STATE_TAG).await.map_err(CliError::failed)?,
        };
        let snapshot = snapshot.ok_or(CliError::failed("the repository has no cluster state"))?;

        let file = restic.read_file(&snapshot, STATE_FILE).await;
        file.map_err(CliError::failed)
    };
    let file = with_progress("reading the cluster state", download).await?;

    // Workers can write to the repository, but they lack the passphrase.
    if !backup_file::is_encrypted(&file) {
        return Err(CliError::failed(
            "no manager has saved this state: choose another snapshot with --snapshot",
        ));
    }
    let state = backup_file::unpack(&file, Some(&passphrase)).map_err(CliError::failed)?;

    if wants_newest {
        warn_about_newer_data(&restic).await?;
    }
    Ok(state)
}

/// Names the newest snapshot of each group of volumes that no cluster state lists. A restore point
/// saves no state, and neither does a backup that was interrupted.
async fn warn_about_newer_data(restic: &Restic) -> Result<(), CliError> {
    let search = restic.saved_after(STATE_TAG);
    let newer = with_progress("looking for newer data", search).await;

    let mut named = BTreeSet::new();
    for snapshot in newer.map_err(CliError::failed)? {
        let is_unverified = snapshot.tags.iter().any(|it| it == UNVERIFIED_TAG);
        let volumes = snapshot.tags.join(", ");
        if is_unverified || volumes.is_empty() || !named.insert(snapshot.tags) {
            continue;
        }

        out::warning(&format!(
            "the repository has a newer snapshot of {volumes}, from {}. It is not restored, because \
             it is from before an upgrade, or from an unfinished backup. To get its files, use \
             `restic restore {:.8}`",
            snapshot.time, snapshot.id
        ));
    }
    Ok(())
}
