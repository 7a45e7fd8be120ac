//! Builds with `docker buildx`, as Compose does. BuildKit asks that program for secrets and logins
//! while it builds. Docker 20.10 has the same built into `docker build`.

use super::{BuildContext, BuildJob, BuilderError, print};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use tokio::sync::mpsc;

/// A directory in memory, so that secrets and logins reach no disk.
const MEMORY_DIRECTORY: &str = "/dev/shm";
const IMAGE_ID_FILE: &str = "image-id";
/// A longer line of output is sent in parts.
const LINE_BYTES_MAX: u64 = 16 << 10;

/// The `docker` command and the plugin that it has started. Dropping it kills both.
struct Processes(Child);

/// The arguments of `docker` that start a build with BuildKit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subcommand(&'static [&'static str]);

impl Subcommand {
    pub(super) async fn find() -> Option<Subcommand> {
        for candidate in [Subcommand(&["buildx", "build"]), Subcommand(&["build"])] {
            // Without the plugin, `docker` prints another help text, or an error.
            let help = candidate.command().arg("--help").output().await.ok()?;
            if String::from_utf8_lossy(&help.stdout).contains("--secret") {
                return Some(candidate);
            }
        }
        None
    }

    fn command(self) -> Command {
        let mut command = Command::new("docker");
        command.args(self.0).env("DOCKER_BUILDKIT", "1");
        command
    }
}

pub(super) async fn build(
    subcommand: Subcommand,
    socket: &Path,
    job: &BuildJob<'_>,
    context: BuildContext,
    output: &mpsc::Sender<String>,
) -> Result<String, BuilderError> {
    let directory = tempfile::Builder::new()
        .prefix("skep-build-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(MEMORY_DIRECTORY)?;
    let mut child = command(subcommand, socket, job, directory.path())?.spawn()?;

    let mut input = child.stdin.take();
    let progress = child.stderr.take().expect("it is piped");
    // It is dropped before `input`, so that an incomplete context never looks complete.
    let mut processes = Processes(child);

    let ((), failure) = tokio::try_join!(
        send_context(context, &mut input),
        forward_progress(progress, output)
    )?;
    if !processes.0.wait().await?.success() {
        return Err(
            failure.map_or(BuilderError::NoResult, |message| BuilderError::Failed {
                message,
            }),
        );
    }

    let image = fs::read_to_string(directory.path().join(IMAGE_ID_FILE))?;
    Ok(image.trim().to_owned())
}

/// Returns the command, and writes the files that it reads to `directory`.
fn command(
    subcommand: Subcommand,
    socket: &Path,
    job: &BuildJob<'_>,
    directory: &Path,
) -> io::Result<Command> {
    let config = serde_json::json!({ "auths": job.credentials() });
    fs::write(directory.join("config.json"), config.to_string())?;

    let mut command = subcommand.command();
    command
        .arg("--progress=plain")
        .arg(format!("--iidfile={IMAGE_ID_FILE}"))
        .args(options(job));

    for (number, (id, content)) in job.options.secrets.iter().enumerate() {
        let file = format!("secret-{number}");
        fs::write(directory.join(&file), content)?;
        command.arg(format!("--secret=id={id},src={file}"));
    }

    command
        .arg("-")
        .current_dir(directory)
        .env("DOCKER_CONFIG", directory)
        .env("DOCKER_HOST", format!("unix://{}", socket.display()))
        .env_remove("DOCKER_CONTEXT")
        .env_remove("BUILDX_BUILDER")
        // An attestation has a time, so each build from the cache would be a new image.
        .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0);
    Ok(command)
}

/// Each value follows an equals sign, so that none can be read as another option.
fn options(job: &BuildJob<'_>) -> Vec<String> {
    let given = job.options;
    let platform = job.platform.as_ref().map(ToString::to_string);

    let mut options = Vec::new();
    for (name, value) in [
        ("file", &given.dockerfile),
        ("target", &given.target),
        ("network", &given.network),
        ("platform", &platform.unwrap_or_default()),
    ] {
        if !value.is_empty() {
            options.push(format!("--{name}={value}"));
        }
    }

    for tag in &given.tags {
        options.push(format!("--tag={tag}"));
    }
    for (name, value) in &given.arguments {
        options.push(format!("--build-arg={name}={value}"));
    }
    for (name, value) in &given.labels {
        options.push(format!("--label={name}={value}"));
    }
    if given.no_cache {
        options.push("--no-cache".to_owned());
    }
    options
}

/// Writes the context to the builder, and closes `input` unless the context is incomplete.
async fn send_context(mut context: BuildContext, input: &mut Option<ChildStdin>) -> io::Result<()> {
    let pipe = input.as_mut().expect("it is piped");
    while let Some(piece) = context.recv().await {
        if pipe.write_all(&piece?).await.is_err() {
            // The builder has ended early, and its output says why.
            break;
        }
    }

    *input = None;
    Ok(())
}

/// Forwards the builder's output until it ends. Returns its error message, or its last line.
async fn forward_progress(
    progress: ChildStderr,
    output: &mpsc::Sender<String>,
) -> io::Result<Option<String>> {
    let mut progress = BufReader::new(progress);
    let mut failure = None;
    let mut last_line = None;
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut progress).take(LINE_BYTES_MAX);
        if limited.read_until(b'\n', &mut line).await? == 0 {
            return Ok(failure.or(last_line));
        }

        let line = String::from_utf8_lossy(&line).into_owned();
        match line.strip_prefix("ERROR: ") {
            Some(message) => failure = Some(message.trim().to_owned()),
            None => {
                last_line = Some(line.trim().to_owned());
                print(output, line).await;
            }
        }
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        // A process that has been waited for has no ID, so this can hit no other group.
        let group = self.0.id().and_then(|it| Pid::from_raw(it.cast_signed()));
        if let Some(group) = group
            && let Err(error) = kill_process_group(group, Signal::KILL)
        {
            tracing::warn!(%error, "cannot cancel `docker buildx`");
        }
    }
}
