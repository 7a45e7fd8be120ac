//! Runs the program restic, in version 0.14 or newer.
//!
//! It uses no cache, and its temporary files are in memory, so it writes nothing to an SD card.
//! Dropping a call kills it.

use common::backup::{BackupId, BackupRepository, S3_VARIABLES, SftpServer};
use common::formats::text::one_line;
use common::secret::Secret;
use runtime::files;
use serde::Deserialize;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::{fs, io};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

/// With these, restic needs less than half of its usual memory.
const SMALL_MACHINE: [(&str, &str); 3] = [
    ("GOMAXPROCS", "1"),
    ("GOGC", "20"),
    ("RESTIC_PACK_SIZE", "4"),
];
/// Without these, `ssh` would wait forever for a password, or for a server that is gone.
const SSH_OPTIONS: &str = "-o BatchMode=yes -o ConnectTimeout=30 -o ServerAliveInterval=30";
/// restic has no exit code for damage.
const SIGNS_OF_DAMAGE: [&str; 6] = [
    "no matching ID found",
    "ciphertext verification failed",
    "invalid data returned",
    "Unknown blob",
    "not found in index",
    "not found in repository",
];
/// The name of each private folder is this, followed by a random number in hexadecimal.
const FOLDER_PREFIX: &str = "restic-";
const ERROR_BYTES_MAX: u64 = 16 << 10;
const ERROR_LINES_MAX: usize = 3;

/// Starts a process. An agent does that in another mount namespace.
pub type Spawn = fn(&mut Command) -> io::Result<Child>;

#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    #[error("restic is not installed (sudo apt install restic)")]
    NotInstalled,
    #[error("the passphrase does not open the repository")]
    WrongPassword,
    #[error(
        "there is no repository in {0} (mount the disk, or run `skep backup setup` for a new one; \
         each node with data needs the same folder, so use SFTP for a disk on one machine)"
    )]
    NoFolder(String),
    #[error("restic: {0}")]
    Failed(String),
    /// It has printed no error, as when the kernel has ended it for lack of memory.
    #[error("restic: {0}")]
    Ended(ExitStatus),
    #[error("restic has printed no valid result (install version 0.14 or newer)")]
    UnexpectedOutput,
    #[error("cannot run restic: {0}")]
    Io(#[from] io::Error),
}

/// Runs the program restic on one backup repository.
#[derive(Debug)]
pub struct Restic {
    repository: BackupRepository,
    /// This private folder has the key for SSH, and restic's temporary files.
    folder: PathBuf,
    spawn: Spawn,
}

/// What `restic backup --json` prints at its end.
#[derive(Deserialize)]
struct Summary {
    snapshot_id: String,
}

/// A snapshot as `restic snapshots --json` prints it.
#[derive(Debug, Deserialize)]
pub struct ListedSnapshot {
    pub id: String,
    /// When it was saved, in the format of RFC 3339.
    pub time: String,
    #[serde(default)]
    pub tags: Vec<String>,
    /// The ID that it had before its tags were changed.
    original: Option<BackupId>,
}

impl ResticError {
    /// Whether restic has done nothing, because another client uses the repository.
    pub fn is_locked(&self) -> bool {
        matches!(self, ResticError::Failed(text) if text.contains("is already locked"))
    }

    /// Whether restic has reached the repository, and found data in it corrupt or missing.
    pub fn is_damage(&self) -> bool {
        let ResticError::Failed(text) = self else {
            return false;
        };
        SIGNS_OF_DAMAGE.iter().any(|it| text.contains(it))
    }
}

impl ListedSnapshot {
    fn id(&self) -> Result<BackupId, ResticError> {
        self.id.parse().map_err(|_| ResticError::UnexpectedOutput)
    }
}

impl Restic {
    /// `run_dir` should be on a tmpfs.
    pub fn new(repository: BackupRepository, run_dir: &Path, spawn: Spawn) -> io::Result<Restic> {
        let folder = run_dir.join(format!("{FOLDER_PREFIX}{:016x}", runtime::clock::seed()));
        fs::DirBuilder::new().mode(0o700).create(&folder)?;
        let restic = Restic {
            repository,
            folder,
            spawn,
        };

        if let Some(ssh) = &restic.repository.ssh {
            restic.write_file("key", ssh.private_key.reveal())?;
            restic.write_file("known_hosts", ssh.known_hosts.as_bytes())?;
        }
        Ok(restic)
    }

    /// Creates the repository unless it exists, and lets the password open it like the passphrase.
    pub async fn prepare(&self, passphrase: &Secret) -> Result<(), ResticError> {
        let as_user = |arguments: &[&str]| {
            let mut command = self.command(arguments);
            command.env("RESTIC_PASSWORD", OsStr::from_bytes(passphrase.reveal()));
            command
        };

        match self.run(as_user(&["cat", "config"]), &[]).await {
            Ok(_) => {
                if self
                    .run(self.command(&["cat", "config"]), &[])
                    .await
                    .is_ok()
                {
                    return Ok(());
                }
            }
            // This refuses to replace a repository, and fails too if the server does not answer.
            Err(ResticError::Failed(_) | ResticError::NoFolder(_)) => {
                self.run(as_user(&["init"]), &[]).await?;
            }
            Err(error) => return Err(error),
        }

        let file = self.write_file("password", self.repository.password.reveal())?;
        let mut add = as_user(&["key", "add", "--user", "skep", "--new-password-file"]);
        add.arg(file);
        self.run(add, &[]).await.map(drop)
    }

    /// Saves what the folder contains, so that it is at the top of the snapshot.
    pub async fn save_folder(
        &self,
        folder: &Path,
        tags: impl IntoIterator<Item = impl ToString>,
        spawn: impl FnOnce(&mut Command) -> io::Result<Child>,
    ) -> Result<BackupId, ResticError> {
        // A write through `mmap` may leave a file's times as they are, so all files are read.
        let mut command = self.command(&["backup", "--json", "--quiet", "--force", "."]);
        command.current_dir(folder);
        command.arg(format!("--tag={}", tag_list(tags)));

        snapshot_id(&self.run_with(spawn, command, &[]).await?)
    }

    /// Replaces the tags of a snapshot, which gives it a new ID.
    pub async fn set_tags(
        &self,
        snapshot: &BackupId,
        tags: impl IntoIterator<Item = impl ToString>,
    ) -> Result<BackupId, ResticError> {
        let tags = format!("--set={}", tag_list(tags));
        let command = self.command(&["tag", &tags, &snapshot.to_string()]);
        self.run(command, &[]).await?;

        let is_retagged =
            |it: &&ListedSnapshot| it.original.as_ref().is_some_and(|it| it.matches(snapshot));
        let listed = self.list(&[]).await?;
        let retagged = listed.iter().rfind(is_retagged);
        retagged.ok_or(ResticError::UnexpectedOutput)?.id()
    }

    /// Deletes the snapshots with the tag. Their data stays, so it need not be uploaded again.
    pub async fn forget_tagged(&self, tag: &str) -> Result<(), ResticError> {
        let listed = self.list(&["--tag", tag]).await?;
        if listed.is_empty() {
            return Ok(());
        }

        let mut command = self.command(&["forget", "--quiet"]);
        command.args(listed.iter().map(|it| &it.id));
        self.run(command, &[]).await.map(drop)
    }

    pub async fn save_file(
        &self,
        name: &str,
        content: &[u8],
        tag: &str,
    ) -> Result<BackupId, ResticError> {
        let mut command = self.command(&["backup", "--json", "--quiet", "--stdin"]);
        command.args(["--stdin-filename", name, "--tag", tag]);

        snapshot_id(&self.run(command, content).await?)
    }

    /// Fails like any other call if the repository does not open.
    pub async fn remove_stale_locks(&self) -> Result<(), ResticError> {
        self.run(self.command(&["unlock"]), &[]).await.map(drop)
    }

    /// Restores these paths of the snapshot, each below the `target`.
    pub async fn restore(
        &self,
        snapshot: &BackupId,
        paths: &[String],
        target: &Path,
    ) -> Result<(), ResticError> {
        let mut command = self.command(&["restore", "--no-lock", "--quiet", "--target"]);
        command.arg(target).arg(snapshot.to_string());
        for path in paths {
            command.arg(format!("--include=/{}", escape_pattern(path)));
        }

        // Version 0.14 lacks this flag, and fills the holes of files with zeros.
        let help = self.run(self.command(&["restore", "--help"]), &[]).await?;
        if String::from_utf8_lossy(&help).contains("--sparse") {
            command.arg("--sparse");
        }
        self.run(command, &[]).await.map(drop)
    }

    /// Lists their files, because `restic snapshots` would leave out one that it fails to load.
    pub async fn snapshot_ids(&self) -> Result<Vec<BackupId>, ResticError> {
        let command = self.command(&["list", "snapshots", "--no-lock", "--quiet"]);
        let output = self.run(command, &[]).await?;

        let ids: Result<_, _> = String::from_utf8_lossy(&output)
            .lines()
            .map(str::parse)
            .collect();
        ids.map_err(|_| ResticError::UnexpectedOutput)
    }

    /// Returns the newest snapshot with the tag, if there is one.
    pub async fn newest(&self, tag: &str) -> Result<Option<BackupId>, ResticError> {
        let listed = self.list(&["--tag", tag]).await?;
        listed.last().map(ListedSnapshot::id).transpose()
    }

    /// Returns the snapshots that are newer than all with the tag, the newest first.
    pub async fn saved_after(&self, tag: &str) -> Result<Vec<ListedSnapshot>, ResticError> {
        let listed = self.list(&[]).await?;

        let lacks_tag = |snapshot: &ListedSnapshot| snapshot.tags.iter().all(|it| it != tag);
        Ok(listed.into_iter().rev().take_while(lacks_tag).collect())
    }

    pub async fn read_file(&self, snapshot: &BackupId, name: &str) -> Result<Vec<u8>, ResticError> {
        let snapshot = snapshot.to_string();
        let command = self.command(&["dump", "--no-lock", "--quiet", &snapshot, name]);
        self.run(command, &[]).await
    }

    /// Deletes the snapshots, and the data that no other one needs.
    pub async fn forget(&self, snapshots: &[BackupId]) -> Result<(), ResticError> {
        let mut command = self.command(&["forget", "--quiet", "--prune"]);
        command.args(snapshots.iter().map(ToString::to_string));
        self.run(command, &[]).await.map(drop)
    }

    /// Returns the first errors that restic finds in the repository. Fails if it cannot look.
    pub async fn check(&self, reads_data: bool) -> Result<Option<String>, ResticError> {
        // A new run kills the check of the previous one, whose lock would fail the other nodes.
        // Reading all data can last until the next cleanup, so that needs the lock.
        let depth = if reads_data {
            "--read-data"
        } else {
            "--no-lock"
        };
        let command = self.command(&["check", "--quiet", depth]);

        match self.run(command, &[]).await {
            Ok(_) => Ok(None),
            Err(ResticError::Failed(errors)) if !errors.contains("unable to create lock") => {
                Ok(Some(errors))
            }
            Err(error) => Err(error),
        }
    }

    /// restic sorts the snapshots by their time, with the oldest first.
    async fn list(&self, filter: &[&str]) -> Result<Vec<ListedSnapshot>, ResticError> {
        let mut command = self.command(&["snapshots", "--no-lock", "--json"]);
        command.args(filter);

        let output = self.run(command, &[]).await?;
        serde_json::from_slice(&output).map_err(|_| ResticError::UnexpectedOutput)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let repository = &self.repository;
        let mut command = Command::new("restic");
        command.arg("--no-cache");
        command.arg(format!("--repo={}", repository.location));
        if let Some(server) = repository.location.sftp_server() {
            command.arg(format!(
                "--option=sftp.command={}",
                self.ssh_command(server)
            ));
        }
        command.args(arguments);

        // These would take precedence over the repository and its password.
        for name in ["REPOSITORY_FILE", "PASSWORD_FILE", "PASSWORD_COMMAND"] {
            command.env_remove(format!("RESTIC_{name}"));
        }

        // Other users can read the arguments of a process, but not its environment.
        let password = OsStr::from_bytes(repository.password.reveal());
        command.env("RESTIC_PASSWORD", password);
        for name in S3_VARIABLES {
            if let Some(value) = repository.environment.get(name) {
                command.env(name, OsStr::from_bytes(value.reveal()));
            }
        }

        command.envs(SMALL_MACHINE).env("TMPDIR", &self.folder);
        command
    }

    fn ssh_command(&self, server: SftpServer<'_>) -> String {
        let mut words = vec![format!("ssh {SSH_OPTIONS}")];

        if self.repository.ssh.is_some() {
            let folder = self.folder.display();
            words.push(format!("-F none -i '{folder}/key' -o IdentitiesOnly=yes"));
            words.push(format!("-o 'UserKnownHostsFile={folder}/known_hosts'"));
        }
        words.extend(server.user.map(|it| format!("-l {it}")));
        words.extend(server.port.map(|it| format!("-p {it}")));
        words.push(format!("{} -s sftp", server.host));
        words.join(" ")
    }

    /// Returns the standard output.
    async fn run(&self, command: Command, input: &[u8]) -> Result<Vec<u8>, ResticError> {
        self.run_with(self.spawn, command, input).await
    }

    async fn run_with(
        &self,
        spawn: impl FnOnce(&mut Command) -> io::Result<Child>,
        mut command: Command,
        input: &[u8],
    ) -> Result<Vec<u8>, ResticError> {
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);

        let mut child = spawn(&mut command).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => ResticError::NotInstalled,
            _ => ResticError::Io(error),
        })?;

        if let Some(pid) = child.id() {
            runtime::oom_killer::prefer(pid);
        }

        let mut stdin = child.stdin.take().expect("it is piped");
        let stderr = child.stderr.take().expect("it is piped");
        // If restic does not read its input, it has failed and says why.
        let write_input = async move { drop(stdin.write_all(input).await) };

        let ((), errors, output) =
            tokio::join!(write_input, read_errors(stderr), child.wait_with_output());
        let output = output?;

        if output.status.success() {
            return Ok(output.stdout);
        }
        match errors?.trim() {
            "" => Err(ResticError::Ended(output.status)),
            errors => Err(self.explain(errors)),
        }
    }

    fn explain(&self, errors: &str) -> ResticError {
        let location = &self.repository.location;
        if errors.contains("wrong password") {
            return ResticError::WrongPassword;
        }
        if location.is_folder() && errors.contains("Is there a repository") {
            return ResticError::NoFolder(location.to_string());
        }

        let lines = errors.lines().map(|it| it.trim_start_matches("Fatal: "));
        let lines = lines.take_while(|it| !it.starts_with("Is there a repository"));
        let lines: Vec<&str> = lines.filter(|it| !it.is_empty()).collect();
        ResticError::Failed(one_line(
            &lines[..lines.len().min(ERROR_LINES_MAX)].join("; "),
        ))
    }

    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<PathBuf> {
        let path = self.folder.join(name);
        let mut options = fs::File::options();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;

        io::Write::write_all(&mut file, content)?;
        Ok(path)
    }
}

impl Drop for Restic {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.folder));
    }
}

/// Erases the private folders that a killed process has left, with their keys for SSH.
pub fn erase_leftovers(run_dir: &Path) -> io::Result<()> {
    let is_private_folder = |name: &str| {
        let number = name.strip_prefix(FOLDER_PREFIX);
        number.is_some_and(|it| it.len() == 16 && u64::from_str_radix(it, 16).is_ok())
    };

    for path in files::list(run_dir)? {
        let name = path.file_name().and_then(OsStr::to_str);
        if name.is_some_and(is_private_folder) {
            files::if_exists(fs::remove_dir_all(&path))?;
        }
    }
    Ok(())
}

/// Keeps only the beginning, because restic may print an error for each file.
async fn read_errors(mut stderr: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut errors = Vec::new();
    let mut beginning = (&mut stderr).take(ERROR_BYTES_MAX);
    beginning.read_to_end(&mut errors).await?;

    tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await?;
    Ok(String::from_utf8_lossy_owned(errors))
}

fn snapshot_id(output: &[u8]) -> Result<BackupId, ResticError> {
    let mut lines = output.split(|it| *it == b'\n');
    let summary = lines.find_map(|it| serde_json::from_slice::<Summary>(it).ok());

    let id = summary.and_then(|it| it.snapshot_id.parse().ok());
    id.ok_or(ResticError::UnexpectedOutput)
}

fn tag_list(tags: impl IntoIterator<Item = impl ToString>) -> String {
    let tags = tags.into_iter().map(|it| it.to_string().replace(',', "_"));
    tags.collect::<Vec<_>>().join(",")
}

fn escape_pattern(path: &str) -> String {
    let mut pattern = String::new();
    for character in path.chars() {
        if r"\*?[".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}
