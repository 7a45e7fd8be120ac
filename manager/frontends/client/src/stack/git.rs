//! Runs the program `git`, which knows all servers and the user's own logins.

use crate::error::Error;
use common::formats::text::quoted;
use common::stack::git::{GitKeys, GitSource};
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Command;

/// The digests of files include their permissions, so these must not depend on the user. And no
/// file may be larger than 256 MiB, which limits the download.
const WITH_LIMITS: &str = r#"umask 022; ulimit -f 524288; exec git "$@""#;
const TIME_LIMIT: Duration = Duration::from_secs(600);
const EXIT_CODE_NOT_FOUND: i32 = 127;

const SSH_KEY: &str = "ssh-key";
const KNOWN_HOSTS: &str = "known_hosts";
const AGE_KEY: &str = "age-key";

/// The program, with the cluster's keys for one repository.
#[derive(Debug)]
pub(super) struct Git {
    keys: TempDir,
}

impl Git {
    pub(super) fn new(keys: &GitKeys) -> Result<Git, Error> {
        let write = || {
            let folder = folder_for_keys()?;
            let write =
                |name, content| runtime::files::write_atomic(&folder.path().join(name), content);

            if let Some(ssh) = &keys.ssh {
                write(SSH_KEY, ssh.private_key.reveal())?;
                write(KNOWN_HOSTS, ssh.known_hosts.as_bytes())?;
            }
            if let Some(age) = &keys.age {
                write(AGE_KEY, age.reveal())?;
            }
            Ok(Git { keys: folder })
        };
        write().map_err(Error::TemporaryFolder)
    }

    pub(super) fn age_key_file(&self) -> Option<PathBuf> {
        self.key_file(AGE_KEY)
    }

    /// Asks the server for the commit of the branch or tag. This writes nothing.
    pub(super) async fn newest_commit(&self, source: &GitSource) -> Result<String, Error> {
        // This is the order of `git clone --branch`. The suffix leads from a tag to its commit.
        let names = match source.reference() {
            Some(it) => vec![
                format!("refs/heads/{it}"),
                format!("refs/tags/{it}^{{}}"),
                format!("refs/tags/{it}"),
            ],
            None => vec!["HEAD".to_owned()],
        };

        let mut arguments = vec!["ls-remote", "--", source.url()];
        arguments.extend(names.iter().map(String::as_str));
        let listed = self.run(self.keys.path(), &arguments).await?;

        let commit_of = |name: &String| {
            let mut rows = listed.lines().filter_map(|it| it.split_once('\t'));
            rows.find(|(_, it)| it == name)
                .map(|(commit, _)| commit.to_owned())
        };
        let missing = || Error::Git(format!("the repository has no {}", names[0]));
        names.iter().find_map(commit_of).ok_or_else(missing)
    }

    /// Returns the standard output.
    pub(super) async fn run(
        &self,
        directory: &Path,
        arguments: &[impl AsRef<OsStr>],
    ) -> Result<String, Error> {
        let mut command = Command::new("sh");
        command.args(["-c", WITH_LIMITS, "sh"]).args(arguments);
        command.current_dir(directory).stdin(Stdio::null());
        command.env("GIT_TERMINAL_PROMPT", "0");
        command.env("GIT_LITERAL_PATHSPECS", "1");

        // It can outlive this process, so it must give up on a silent server by itself.
        command.env("GIT_HTTP_LOW_SPEED_LIMIT", "1");
        command.env("GIT_HTTP_LOW_SPEED_TIME", "120");

        // In a hook, these would lead git to the user's own repository.
        for variable in ["GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
            command.env_remove(variable);
        }
        if let Some(ssh) = self.ssh_command() {
            command.env("GIT_SSH_COMMAND", ssh);
        }

        let ended = tokio::time::timeout(TIME_LIMIT, command.kill_on_drop(true).output()).await;
        let ended = ended.map_err(|_| Error::Git("the server is too slow".to_owned()))?;
        let output = ended.map_err(|it| Error::Git(it.to_string()))?;

        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy_owned(output.stdout)),
            Some(EXIT_CODE_NOT_FOUND) => Err(Error::Git("it is not installed".to_owned())),
            Some(_) | None => {
                let errors = String::from_utf8_lossy(&output.stderr);
                Err(Error::Git(
                    Vec::from_iter(errors.split_whitespace()).join(" "),
                ))
            }
        }
    }

    fn ssh_command(&self) -> Option<String> {
        let key = quoted(self.key_file(SSH_KEY)?.display());
        let known_hosts = quoted(self.key_file(KNOWN_HOSTS)?.display());

        Some(format!(
            "ssh -F none -i {key} -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=30 \
             -o ServerAliveInterval=30 -o StrictHostKeyChecking=yes \
             -o UserKnownHostsFile={known_hosts}"
        ))
    }

    fn key_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.keys.path().join(name)).filter(|it| it.exists())
    }
}

/// Returns a temporary folder that is in memory, where the system has one. macOS does not.
pub fn folder_for_keys() -> io::Result<TempDir> {
    let of_user = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let shared = Some(PathBuf::from("/dev/shm")).filter(|it| it.is_dir());

    private_folder(&of_user.or(shared).unwrap_or_else(std::env::temp_dir))
}

pub(super) fn private_folder(parent: &Path) -> io::Result<TempDir> {
    fs::create_dir_all(parent)?;

    let mut builder = tempfile::Builder::new();
    builder
        .prefix("skep-")
        .permissions(Permissions::from_mode(0o700));
    builder.tempdir_in(parent.canonicalize()?)
}
