//! `skep stack follow`, and the command that the leader runs for a followed repository.

use crate::args::format::ListFormat;
use crate::commands::backup::{target, with_progress};
use crate::error::CliError;
use crate::render::stacks;
use crate::terminal::out;
use clap::Args;
use client::Client;
use client::stack::folder_for_keys;
use common::backup::SshAccess;
use common::command::{Command, Risks};
use common::secret::Secret;
use common::stack::git::{GitKeys, GitSource, RepositoryView};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Follow {
    /// File with the age key for encrypted files. The cluster stores the key
    #[arg(long, value_name = "FILE", requires = "source")]
    age_key: Option<PathBuf>,
    /// File that has the key of the SSH server [default: ~/.ssh/known_hosts]
    #[arg(long, value_name = "FILE", requires = "source")]
    known_hosts: Option<PathBuf>,
    #[arg(long, default_value = "table", help = ListFormat::HELP)]
    format: ListFormat,
    /// The repository. Without one, the command lists those that the cluster follows
    #[arg(value_name = "URL#BRANCH:FOLDER")]
    source: Option<GitSource>,
}

pub(super) async fn follow(client: &Client, given: Follow) -> Result<(), CliError> {
    let followed = client.repositories().await?;
    let Some(source) = &given.source else {
        return out::write(stacks::repositories(&followed).render(&given.format)?);
    };

    let known = followed.into_iter().find(|it| it.source == *source);
    let keys = given.keys(source, known.map(|it| it.keys).unwrap_or_default())?;
    let command = Command::FollowRepository {
        source: source.clone(),
        keys: keys.clone(),
    };
    client.execute(&command, Risks::Refuse).await?;

    let looked = wait_for_look(client, source);
    let repository = with_progress("the leader reads the repository", looked).await?;
    let check = repository.check.clone().unwrap_or_default();

    if let Some(failure) = check.failure {
        if let Some(ssh) = &keys.ssh {
            out::note("the server must have this public key, as a deploy key that may only read:");
            out::write(public_key(&ssh.private_key)?)?;
        }
        return Err(CliError::Failed(format!(
            "the repository cannot be read yet, and the leader tries again each minute: {failure}"
        )));
    }

    out::write(stacks::repositories(&[repository]).render(&given.format)?)?;
    for (folder, reason) in &check.refused {
        out::warning(&format!("{folder} is not deployed: {reason}"));
    }

    if check.refused.is_empty() {
        Ok(())
    } else {
        Err(CliError::failed(
            "push a correction, or confirm a folder with `skep stack deploy URL#BRANCH:FOLDER`",
        ))
    }
}

pub(super) async fn unfollow(client: &Client, source: GitSource) -> Result<(), CliError> {
    let command = Command::UnfollowRepository { source };
    client.execute(&command, Risks::Refuse).await?;
    Ok(())
}

/// Reads a repository from standard input, and prints the result of a look at it.
pub(super) async fn look_for_leader(client: &Client) -> Result<(), CliError> {
    let repository = serde_json::from_reader(std::io::stdin()).map_err(CliError::failed)?;

    let client = client.silent().on_behalf_of("git");
    let check = client.look_at_repository(&repository).await?;
    out::write(serde_json::to_vec(&check).map_err(CliError::failed)?)
}

impl Follow {
    /// Keeps the `known` keys, unless a flag replaces them.
    fn keys(&self, source: &GitSource, mut known: GitKeys) -> Result<GitKeys, CliError> {
        if let Some(file) = &self.age_key {
            known.age = Some(read_key(file)?);
        }

        if let Some((host, port)) = source.ssh_server()
            && (known.ssh.is_none() || self.known_hosts.is_some())
        {
            let known_hosts = target::known_hosts(host, port, self.known_hosts.as_deref())?;
            let private_key = known.ssh.map_or_else(new_key, |it| Ok(it.private_key))?;
            known.ssh = Some(SshAccess {
                private_key,
                known_hosts,
            });
        }
        Ok(known)
    }
}

async fn wait_for_look(client: &Client, source: &GitSource) -> Result<RepositoryView, CliError> {
    loop {
        tokio::time::sleep(ASK_EVERY).await;

        let mut all = client.repositories().await?.into_iter();
        match all.find(|it| it.source == *source) {
            Some(repository) if repository.check.is_some() => return Ok(repository),
            Some(_) => {}
            None => return Err(CliError::failed("another command has unfollowed it")),
        }
    }
}

fn new_key() -> Result<Secret, CliError> {
    let folder = folder_for_keys().map_err(CliError::failed)?;
    let file = folder.path().join("key");

    ssh_keygen(&["-q", "-t", "ed25519", "-N", "", "-C", "skep"], &file)?;
    read_key(&file)
}

fn public_key(private_key: &Secret) -> Result<Vec<u8>, CliError> {
    let folder = folder_for_keys().map_err(CliError::failed)?;
    let file = folder.path().join("key");

    runtime::files::write_atomic(&file, private_key.reveal()).map_err(CliError::failed)?;
    ssh_keygen(&["-y"], &file)
}

fn ssh_keygen(flags: &[&str], file: &Path) -> Result<Vec<u8>, CliError> {
    let ran = std::process::Command::new("ssh-keygen")
        .args(flags)
        .arg("-f")
        .arg(file)
        .output();
    let output = ran.map_err(|it| CliError::Failed(format!("cannot run ssh-keygen: {it}")))?;

    if !output.status.success() {
        return Err(CliError::failed(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(output.stdout)
}

fn read_key(file: &Path) -> Result<Secret, CliError> {
    let content = std::fs::read(file).map_err(|it| CliError::unreadable(file, it))?;
    Ok(Secret::new(content))
}
